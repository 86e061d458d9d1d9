"""Runs a command at a terminal, and answers its password prompts: terminal.py PASSWORD COMMAND..."""

import os
import pty
import sys
import termios
import time

password, *command = sys.argv[1:]
process, terminal = pty.fork()
if process == 0:
    os.execvp(command[0], command)

shown = b""
while True:
    try:
        chunk = os.read(terminal, 4096)
    except OSError:
        break
    if not chunk:
        break
    os.write(1, chunk)
    shown += chunk
    if shown.endswith(b"password: "):
        # Input that arrives while the terminal changes its mode can be lost.
        while termios.tcgetattr(terminal)[3] & termios.ECHO:
            time.sleep(0.01)
        os.write(terminal, f"{password}\n".encode())
sys.exit(os.waitstatus_to_exitcode(os.waitpid(process, 0)[1]))
