"""Usage: server.py DIRECTORY PORT starttls|implicit|none

A test SMTP server that writes each message to DIRECTORY. It replies 550 to the `reject` recipient,
451 to the `defer` recipient, and 552 to any message that contains TOO LARGE.

With TLS, DIRECTORY must contain server.crt and server.key, and clients must log in as `tiercel`
with the password `secret`, or with any XOAUTH2 token that doesn't contain `expired`.
"""

import asyncio
import itertools
import pathlib
import ssl
import sys

from aiosmtpd.smtp import SMTP, AuthResult

directory, port, tls = pathlib.Path(sys.argv[1]), int(sys.argv[2]), sys.argv[3]
message_numbers = itertools.count()


class Handler:
    async def handle_RCPT(self, server, session, envelope, address, options):
        replies = {"reject": "550 5.1.1 unknown user", "defer": "451 4.7.1 try again later"}
        reply = replies.get(address.split("@")[0])
        if reply is None:
            envelope.rcpt_tos.append(address)
        return reply or "250 OK"

    async def auth_XOAUTH2(self, server, arguments):
        response = await server.challenge_auth("")
        (directory / "xoauth2").write_bytes(response)
        if b"expired" in response:
            await server.challenge_auth('{"status": "400"}')
        return AuthResult(success=b"expired" not in response, handled=False)

    async def handle_DATA(self, server, session, envelope):
        if b"TOO LARGE" in envelope.content:
            return "552 5.3.4 message too large"
        path = directory / f"{next(message_numbers)}.eml"
        path.with_suffix(".hello").write_text(session.host_name)
        path.with_suffix(".part").write_bytes(
            " ".join(envelope.rcpt_tos).encode() + b"\r\n" + envelope.content
        )
        path.with_suffix(".part").rename(path)
        return "250 OK"


def authenticate(server, session, envelope, mechanism, login):
    is_valid = (login.login, login.password) == (b"tiercel", b"secret")
    return AuthResult(success=is_valid, handled=False)


async def main():
    context = None
    if tls != "none":
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.load_cert_chain(directory / "server.crt", directory / "server.key")
    options = {"authenticator": authenticate, "auth_required": tls != "none"}
    if tls == "starttls":
        options |= {"tls_context": context, "require_starttls": True}
    elif tls == "implicit":
        # aiosmtpd doesn't recognize a connection as encrypted unless it used STARTTLS.
        options |= {"auth_require_tls": False}
    loop = asyncio.get_running_loop()
    server = await loop.create_server(
        lambda: SMTP(Handler(), **options),
        "127.0.0.1",
        port,
        ssl=context if tls == "implicit" else None,
    )
    await server.serve_forever()


asyncio.run(main())
