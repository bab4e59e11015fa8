"""`pychain rpc-auth`: API users in addition to the cookie."""

from __future__ import annotations

import secrets

import click
import msgspec

from pychain.api.http.guard import credential
from pychain.base.text import is_safe_line
from pychain.cli.arguments import FilePath
from pychain.cli.context import Context, common_options, pass_context
from pychain.cli.output import print_json
from pychain.cli.secret import empty_secret_error, read_line, validate_secret

PASSWORD_BYTES = 24
"""192 random bits, which cannot be guessed at any request rate."""


@click.command("rpc-auth")
@click.argument("name", metavar="NAME")
@click.option(
    "--password-file",
    type=FilePath(),
    metavar="FILE",
    help="Read the password from FILE ('-': standard input) instead of generating one.",
)
@common_options
@pass_context
def command(context: Context, name: str, password_file: str | None) -> None:
    """Create credentials that let NAME call the node's API.

    Prints an `api_users` setting and a new password.

    \b
        pychain rpc-auth alice

    Like Bitcoin Core's rpcauth, the setting holds a salted hash instead of the password, so it need not be kept secret.
    Add it to `api_users` in pychain.toml or to PYCHAIN_API_USERS, and restart the node.
    """
    if ":" in name or not name:
        raise click.UsageError("a user name must not be empty or contain a colon")
    if not is_safe_line(name):
        raise click.UsageError(f"the user name '{name}' has a control character")
    chosen = None if password_file is None else validate_secret(read_line(password_file, "password"), "password")
    if chosen is not None and not chosen.strip():
        raise empty_secret_error(str(password_file), "password")
    password = chosen or secrets.token_urlsafe(PASSWORD_BYTES)
    user = f"{name}:{credential(password)}"
    if context.json:
        print_json({"api_users": user} | ({} if chosen else {"password": password}))
        return
    click.echo(f"api_users = [{msgspec.json.encode(user).decode()}]")  # a JSON string is also a valid TOML string
    if not chosen:
        click.echo(f"# password of {name}, which is not stored anywhere: {password}")
