// The ballot's page. It shows each poll, and signs a vote with the key that this browser has stored.

import { CallError, connect } from "../web/pychain.js";

const message = document.getElementById("message");
const polls = document.getElementById("main");

try {
  const node = await connect();
  document.getElementById("voter").textContent = node.name ?? (node.address ? "Your key" : "Get a key");
  node.onChange(() => showPolls(node).catch(showProblem));
} catch (error) {
  showProblem(error);
}

async function showPolls(node) {
  const ballot = node.app("ballot");
  const rows = await ballot.rows("polls");
  const results = await Promise.all(rows.map(([poll]) => ballot.view("result", { poll })));
  const voted = (await ballot.rows("may_vote"))
    .filter(([[, voter], mayVote]) => voter === node.address && !mayVote)
    .map(([[poll]]) => poll);
  // Drawing the same polls again would take the focus away at every block.
  const state = JSON.stringify([rows, results, voted]);
  if (polls.dataset.state === state) return;
  polls.dataset.state = state;
  polls.replaceChildren(
    ...rows.map(([poll, { options }], index) => drawPoll(node, poll, options, results[index], voted.includes(poll))),
  );
  if (rows.length === 0) polls.append("No poll is open yet.");
}

function drawPoll(node, poll, options, counts, hasVoted) {
  const buttons = options.map((option) => {
    const button = element(
      "button",
      element("span", option),
      element("strong", Object.hasOwn(counts, option) ? counts[option] : 0),
    );
    button.disabled = node.address === null;
    button.addEventListener("click", () => vote(node.app("ballot"), poll, option));
    return button;
  });
  return element(
    "section",
    element("h2", poll),
    hasVoted ? element("p", "You have voted in this poll.") : "",
    ...buttons,
  );
}

async function vote(ballot, poll, option) {
  if (!confirm(`Vote for "${option}"? You cannot change your vote.`)) return;
  let txid = null;
  try {
    message.textContent = "Sending your vote …";
    txid = await ballot.send("vote", { poll, option });
    message.textContent = "Your vote is waiting for the next block.";
    const { height } = await ballot.wait(txid, { timeoutS: 600 });
    message.textContent = `Your vote was counted in block ${height}.`;
  } catch (error) {
    if (error instanceof CallError) message.textContent = `${txid ? "Not counted" : "Not sent"}: ${error.reason}`;
    else showProblem(error);
  }
}

function showProblem(error) {
  message.textContent = error.status === 401 ? "Open the link on your card to see the polls." : error.message;
}

/** Anyone can open a poll, so its texts must never become markup. `append` inserts a string as text. */
function element(tag, ...children) {
  const made = document.createElement(tag);
  made.append(...children);
  return made;
}
