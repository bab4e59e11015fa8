/** The frame around the pages: routes, search, theme, and the node's state. */

import { get } from "./api.js";
import { appNames, forgetCalls } from "./calls.js";
import { homeOf, ownRevokedName } from "./card.js";
import { h } from "./dom.js";
import { number } from "./format.js";
import { identity } from "./identity.js";
import { Live } from "./live.js";
import { loadNames, nameEvents, nameOf, setNames } from "./names.js";
import { Page } from "./page.js";
import { empty, listenForClicks, tick } from "./parts.js";
import { followSync } from "./sync.js";
import { ignoreSecondTaps } from "./taps.js";
import { theme } from "./theming.js";
import { showOrders } from "./tray.js";
import { account } from "./views/account.js";
import { accounts } from "./views/accounts.js";
import { app } from "./views/app.js";
import { apps } from "./views/apps.js";
import { block } from "./views/block.js";
import { blocks } from "./views/blocks.js";
import { charts } from "./views/charts.js";
import { forks } from "./views/forks.js";
import { key } from "./views/key.js";
import { mempool } from "./views/mempool.js";
import { method } from "./views/method.js";
import { mining } from "./views/mining.js";
import { overview } from "./views/overview.js";
import { peers } from "./views/peers.js";
import { search as searching } from "./views/search.js";
import { transaction } from "./views/transaction.js";
import { wallet } from "./views/wallet.js";

const VIEWS = {
  account,
  accounts,
  app,
  apps,
  block,
  blocks,
  charts,
  forks,
  key,
  mempool,
  mining,
  overview,
  peers,
  search: searching,
  tx: transaction,
  wallet,
};
/** The tab to highlight for pages that have no tab of their own. */
const HOME = { account: "accounts", app: "apps", block: "blocks", tx: "blocks" };
/** A shorter interruption, such as a restart, does not show the banner. */
const AWAY_MS = 1_500;
/** The pages for people who know nothing about the chain. With `--web`, they have no tabs and no search. */
const PLAIN_VIEWS = ["app", "apps", "key", "wallet"];
/** Seconds between reads of the applications and of the names. A block reports a change, but none may come. */
const APPS_POLL_S = 3,
  NAMES_POLL_S = 10;
/** A class reads the names unasked only if no block has come for this long. */
const CROWDED_NAMES_POLL_MS = 60_000;

const live = new Live();
const main = document.getElementById("main");
let page = null;
/** Whether the page reports its own height. The header then shows that height, so that the two agree. */
let hasHeight = false;
let namesReadMs = 0;

function route() {
  const [path, ...query] = location.hash.replace(/^#\/?/, "").split("?");
  const [view = "", ...segments] = path.split("/").map(decoded);
  const open =
    view === "app" && segments[1] ? method : Object.hasOwn(VIEWS, view || "overview") && VIEWS[view || "overview"];
  page?.end();
  forgetCalls();
  hasHeight = false;
  main.replaceChildren();
  scrollTo(0, 0);
  page = new Page(main, live, segments, new URLSearchParams(query.join("?")));
  const isPlain = open === method || (identity.isOn && PLAIN_VIEWS.includes(view));
  document.body.toggleAttribute("data-plain", isPlain);
  document.getElementById("home").setAttribute("href", isPlain && identity.isOn ? "#/apps" : "#/");
  if (!isPlain) showAppsTab();
  const tab = HOME[view] ?? (view || "overview");
  for (const link of document.querySelectorAll("#tabs a")) {
    if (link.dataset.view === tab) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  if (open) open(page);
  else page.show("Not found", empty("There is no such page.", h("a", { href: "#/" }, "To the overview")));
}

function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

function search(event) {
  event.preventDefault();
  const field = event.target.elements.q;
  const text = field.value.trim();
  if (!text) return;
  const address = `#/search?${new URLSearchParams({ q: text })}`;
  if (location.hash === address)
    route(); // Search again, because the result may have changed.
  else location.hash = address;
  field.blur();
}

/** "/" begins a search, the arrows go to the page before and after. */
function onKey(event) {
  if (
    event.defaultPrevented ||
    event.ctrlKey ||
    event.metaKey ||
    event.altKey ||
    event.target.closest("input, select, dialog, .framed")
  )
    return;
  if (event.key === "/") {
    event.preventDefault();
    document.querySelector("#search input").focus();
  }
  const rel = { ArrowLeft: "prev", ArrowRight: "next" }[event.key];
  if (rel) main.querySelector(`a[rel=${rel}]`)?.click();
}

function showNode() {
  forgetCalls();
  const { status } = live;
  const { name } = status.development ?? {};
  if (name && name !== status.network) document.body.dataset.node = name;
  else delete document.body.dataset.node;
  const chip = document.getElementById("network");
  chip.textContent = [status.network, document.body.dataset.node].filter(Boolean).join(" · ");
  chip.hidden = false;
  document.getElementById("version").textContent = `pychain ${status.version} · node ${status.node_id.slice(0, 12)}`;
  showTip(status);
  document.getElementById("invitation").hidden = !(
    identity.isOn &&
    status.closed &&
    identity.node === null &&
    !identity.isWaiting &&
    !identity.usesPassword
  );
  showAppsTab();
  showNames();
}

/** Applications are published and unpublished while the node runs, and no event reports that. */
async function showAppsTab() {
  if (live.state !== "live" || document.body.hasAttribute("data-plain")) return;
  const names = await appNames({ reread: true });
  if (live.state === "live") document.body.toggleAttribute("data-apps", names.length > 0);
}

async function showNames() {
  if (!live.status.closed) return;
  namesReadMs = Date.now();
  await loadNames().catch(() => (namesReadMs = null));
}

function pollNames() {
  if (
    namesReadMs === null ||
    !live.isCrowded ||
    Date.now() - Math.max(namesReadMs, live.tipMs) >= CROWDED_NAMES_POLL_MS
  )
    showNames();
}

/** Shows the key's name or shortened address in the header, and makes the page read its data again. */
function reload() {
  const { address, name } = identity.node ?? {};
  const revoked = ownRevokedName() && `${ownRevokedName()} (revoked)`;
  document.getElementById("wallet-name").textContent = address
    ? (revoked ?? nameOf(address) ?? name ?? `${address.slice(0, 8)}…${address.slice(-4)}`)
    : "Wallet";
  document.getElementById("wallet").classList.toggle("has-key", Boolean(address));
  live.dispatchEvent(new CustomEvent("reload"));
}

function showTip({ height }) {
  if (live.state === "live") document.getElementById("pulse-text").textContent = number(height);
}

let awayTimer = 0;

function showState() {
  const { state } = live;
  document.getElementById("pulse").dataset.state = state;
  document.getElementById("pulse-text").textContent = state;
  const banner = document.getElementById("away");
  clearTimeout(awayTimer);
  if (state === "locked") {
    setNames([]);
    reload();
  }
  if (state === "live" || state === "locked") {
    banner.hidden = true;
  } else {
    awayTimer = setTimeout(() => {
      // A page cannot see that the browser's exception for a certificate has ended.
      const advice = location.protocol.startsWith("https") ? " If it does not, reload it." : "";
      const text = "The node is not reachable. This page shows its last state, and updates when it is back.";
      banner.textContent = text + advice;
      banner.hidden = false;
    }, AWAY_MS);
  }
}

live.addEventListener("state", showState);
live.addEventListener("resync", showNode);
live.addEventListener("manifest", () => Promise.all([showAppsTab(), showNames()]));
nameEvents.addEventListener("change", reload);
live.addEventListener("reorg", () => forgetCalls());
live.addEventListener("tip", (event) => hasHeight || showTip(event.detail));
live.addEventListener("shown", (event) => {
  hasHeight = true;
  showTip(event.detail);
});
addEventListener("hashchange", () => {
  if (page === null) return; // The first page is drawn when the key is loaded.
  route();
  main.focus({ preventScroll: true });
});
document.getElementById("search").addEventListener("submit", search);
document.addEventListener("keydown", onKey);
document.getElementById("skip").addEventListener("click", (event) => {
  event.preventDefault();
  main.focus();
});
theme(document.getElementById("theme"), document.getElementById("theme-icon"));
followSync(document.getElementById("stale"), live);
listenForClicks();
ignoreSecondTaps();
showOrders(live);
setInterval(tick, 1_000);
setInterval(() => document.hidden || live.isCrowded || showAppsTab(), APPS_POLL_S * 1_000);
setInterval(() => document.hidden || live.state !== "live" || pollNames(), NAMES_POLL_S * 1_000);
start();

async function start() {
  if (identity.isOn) {
    identity.addEventListener("change", reload);
    await identity.load();
    document.getElementById("wallet").hidden = false;
  }
  // A participant who returns to the bare address goes where their card leads. `#/` is still the overview.
  const home = identity.node?.name && !location.hash && (await homeOf(await get("status").catch(() => ({}))));
  if (home && !location.hash) {
    if (!home.startsWith("#")) return location.replace(home);
    history.replaceState(null, "", home);
  }
  route();
  // The first page has chosen its kinds of event by then.
  queueMicrotask(() => live.open());
}
