"""A web front end for the ballot. A voter signs with a wallet on this server, by giving its name and password.

PYCHAIN_NETWORK=dev flask --app web run
"""

from flask import Flask, abort, redirect, render_template, request, url_for
from flask.typing import ResponseReturnValue

from pychain.client import AppClient, BlockingClient, CallError, ClientError
from pychain.wallet import WalletError, open_wallet


def create_app(ballot: AppClient | None = None) -> Flask:
    """Returns the Flask application. By default it uses the node that PYCHAIN_NETWORK or PYCHAIN_DATADIR selects."""
    web = Flask(__name__)
    app = ballot or BlockingClient.connect().app("ballot")  # all of Flask's threads share this client

    @web.get("/")
    def show_polls() -> str:
        polls = [(name, poll["options"], app.view("result", poll=name)) for name, poll in app.rows("polls")]
        return render_template("page.html", polls=polls)

    @web.post("/vote")
    def vote() -> ResponseReturnValue:
        form = request.form
        try:
            signer = open_wallet(form["wallet"], password=form["password"])
        except WalletError:  # its text would reveal which wallets exist
            return render_template("page.html", message="The wallet or the password is wrong."), 403
        txid = app.send(signer, "vote", poll=form["poll"], option=form["option"])
        return redirect(url_for("show_receipt", txid=txid), 303)

    @web.get("/votes/<string(length=64):txid>")
    def show_receipt(txid: str) -> str:
        return render_template("page.html", receipt=app.receipt(txid) or abort(404))

    @web.errorhandler(CallError)
    def show_refusal(error: CallError) -> ResponseReturnValue:
        return render_template("page.html", message=f"Your vote was not sent: {error.reason}."), 400

    @web.errorhandler(ClientError)
    def show_failure(error: ClientError) -> ResponseReturnValue:
        web.logger.error("%s", error)
        return render_template("page.html", message="The node could not handle this. Please try again later."), 503

    return web
