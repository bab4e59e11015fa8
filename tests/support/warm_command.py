"""Acts as a proxy for a warm pychain process in a shell script.

It asks `warm_server.py` to fork the process with this one's streams, forwards signals, and exits with the same status.
Its arguments are the server's address and the command. It imports almost nothing, because scripts start it dozens of
times.
"""

import _socket
import os
import signal
import sys
from array import array
from json import dumps


def main() -> None:
    address, *argv = sys.argv[1:]
    streams = [number for number in range(3) if os.path.exists(f"/dev/fd/{number}")]
    job = {
        "argv": argv,
        "program": argv[1:],
        "is_isolated": True,
        "cwd": os.getcwd(),
        "env": dict(os.environ),
        "session": False,
        "group": -1,
        "umask": -1,
        "takes_terminal": False,
        "numbers": streams,
        "starts_others": True,
    }
    connection = _socket.socket(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
    connection.connect("\0" + address)
    connection.sendmsg([dumps(job).encode()], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, array("i", streams))])
    process = int(connection.recv(32))
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _: os.kill(process, number))
    code = int(connection.recv(32))
    if code < 0:
        signal.signal(-code, signal.SIG_DFL)
        os.kill(os.getpid(), -code)
    os._exit(code)


main()
