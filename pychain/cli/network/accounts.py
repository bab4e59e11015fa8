"""`pychain network link` and `name`: add named accounts, which may use a node from a browser."""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

import click

from pychain.base.errors import ConfigError, PychainError
from pychain.chain.address import encode_address
from pychain.cli.arguments import FilePath
from pychain.cli.context import Context, common_options, pass_context
from pychain.cli.network.administration import Administration, administer, check_names
from pychain.cli.network.sheet import Link, write_sheet
from pychain.cli.network.show import report
from pychain.cli.output import note, print_json, warn
from pychain.cli.recipients import parse_recipient
from pychain.client import RefusedError
from pychain.client.endpoint import serves_web, tls_of
from pychain.p2p.membership.parts import MAX_ACCOUNTS
from pychain.p2p.membership.signing import Change
from pychain.p2p.netaddress import AddressError, NetAddress
from pychain.system.entropy import SystemEntropy

LINK_BYTES = 16
"""The random bytes in a link. They are the entropy of a recovery phrase of 12 words."""


class _Site(NamedTuple):
    """The site that a link opens. `url` ends with a slash."""

    url: str
    is_self_signed: bool


def _to_url(ctx: click.Context, parameter: click.Parameter, text: str | None) -> str | None:
    """Click callback that validates --url, and ends it with a slash."""
    if text is None:
        return None
    try:
        url = urlsplit(text)
        is_valid = url.scheme in ("http", "https") and bool(url.hostname) and url.port != 0
    except ValueError:
        is_valid = False
    if not is_valid or not text.isprintable() or any(each in text for each in "#?@\\ "):
        example = "https://HOST[:PORT], without a user, a query or a fragment"
        raise click.BadParameter(f"it must have the form {example}", ctx, parameter)
    if url.scheme == "http" and not _is_loopback(url.hostname or ""):
        raise click.BadParameter("browsers sign only over https, unless the host is localhost", ctx, parameter)
    return f"{text.rstrip('/')}/"


def _is_loopback(host: str) -> bool:
    try:
        return host == "localhost" or NetAddress(host, 0).is_loopback
    except AddressError:
        return False


@click.command()
@common_options
@click.argument("names", nargs=-1, required=True, metavar="NAME...", callback=check_names)
@click.option("--url", metavar="URL", callback=_to_url, help="Where browsers reach a node (default: this one).")
@click.option(
    "--sheet", type=FilePath(path_type=Path), metavar="FILE", help="Write a printable card for each link (HTML)."
)
@pass_context
def link(context: Context, names: tuple[str, ...], url: str | None, sheet: Path | None) -> None:
    """Make an account for each NAME, and print the link with which a browser uses it. The node must run.

    Whoever has a link owns the account. Links are not stored, so somebody who loses theirs needs a new name.

    \b
        pychain network link voter1 voter2 --sheet cards.html --network office
    """
    if repeated := [name for name, count in Counter(names).items() if count > 1]:
        raise ConfigError(f"each name may appear only once, and these are repeated: {', '.join(repeated)}")
    with administer(context) as admin:
        _check_unused(admin, names)
        # Checked before the keys are made, which takes a few milliseconds each.
        if (count := len(admin.manifest.accounts) + len(names)) > MAX_ACCOUNTS:
            raise PychainError(f"there would be {count} named accounts, and at most {MAX_ACCOUNTS} are allowed")
        site = _find_site(context, url)
        secrets = {name: SystemEntropy().bytes(LINK_BYTES) for name in names}
        keys = {name: _public_key_of(secret) for name, secret in secrets.items()}
        links = [
            Link(name, encode_address(context.spec.hrp, keys[name]), f"{site.url}#/key/{secrets[name].hex()}")
            for name in names
        ]
        signed = admin.sign(Change(accounts=keys))
        if sheet is not None:
            write_sheet(sheet, context.spec.name, links, is_self_signed=site.is_self_signed)
        try:
            reach = admin.send(signed, warns=False)
        except RefusedError:
            if sheet is not None:
                sheet.unlink()
            raise
        except BaseException:
            # The node may have stored the manifest, and then these are the only copies of the keys.
            _print_links(context, links)
            warn("these links work only if `pychain network show` lists their names")
            raise
    _print_links(context, links)
    warn("whoever has a link owns its account, so hand each out privately. The links are not stored")
    note(reach.sentence if sheet is None else f"The cards are in {sheet}. {reach.sentence}")


def _find_site(context: Context, url: str | None) -> _Site:
    """Returns where the links lead. Raises PychainError if no node runs, or if it serves no browser."""
    context.query_node(lambda node: node.call("uptime"))
    tls = tls_of(context.datadir)
    if url is not None:
        is_ours = tls is not None and url.startswith("https:") and urlsplit(url).port == urlsplit(tls.url).port
        return _Site(url, is_ours and tls is not None and tls.is_self_signed)
    if not serves_web(context.datadir) or tls is None or tls.remote_url is None:
        raise PychainError(
            "this node does not serve browsers on other machines. Restart it with --web --api-host 0.0.0.0 "
            "--no-api-open-reads, or give the address of a node that does with --url"
        )
    return _Site(f"{tls.remote_url.rstrip('/')}/", tls.is_self_signed)


def _public_key_of(secret: bytes) -> bytes:
    """Returns the key of the first account of the recovery phrase with this entropy."""
    from pychain.wallet.derivation import account_key
    from pychain.wallet.mnemonic import mnemonic_of, seed_of

    return account_key(seed_of(mnemonic_of(secret)), 0).public_key


def _print_links(context: Context, links: list[Link]) -> None:
    if context.json:
        print_json({"links": links})
        return
    # A table would be cut to the width of the terminal.
    width = max(len(each.name) for each in links)
    click.echo("\n".join(f"{each.name:{width}}  {each.link}" for each in links))


@click.command("name")
@common_options
@click.argument("name", callback=lambda ctx, parameter, name: check_names(ctx, parameter, (name,))[0])
@click.argument("address")
@pass_context
def name_account(context: Context, name: str, address: str) -> None:
    """Give NAME to an existing ADDRESS, which may then use a node from a browser. The node must run.

    Commands accept the name in place of the address. It keeps that address until it is revoked.

    \b
        pychain network name anna officenet1... --network office
    """
    from pychain.wallet.payment import check_recipient

    with administer(context) as admin:
        key = parse_recipient(context, address)
        check_recipient(key)
        _check_unused(admin, (name,))
        address = encode_address(context.spec.hrp, key)
        if (other := admin.manifest.name_of(key)) is not None:
            raise PychainError(f"{address} has the name '{other}' already")
        reach = admin.send(admin.sign(Change(accounts={name: key})), warns=False)
    if former := [each for each, revoked_key in admin.manifest.revoked_accounts.items() if revoked_key == key]:
        text = (
            f"this key was revoked as {', '.join(former)}, and whoever has it can log in again. If it is on a lost "
            f"card or phone, run `pychain network revoke {name}`"
        )
        warn(context.add_options_to_hints(text))
    report(context, context.datadir, context.spec, f"{address} is now called '{name}'. {reach.sentence}")


def _check_unused(admin: Administration, names: tuple[str, ...]) -> None:
    """Raises PychainError if any of the names is revoked or has an account."""
    revoked = [name for name in names if name in admin.manifest.revoked]
    taken = [name for name in names if name in admin.manifest.accounts]
    problems = [
        f"{', '.join(found)}: {reason}"
        for found, reason in (
            (revoked, "revoked, and a revoked name stays revoked"),
            (taken, "has an account already, and a name keeps its address"),
        )
        if found
    ]
    if problems:
        raise PychainError(f"{'; '.join(problems)}. Choose another name")
