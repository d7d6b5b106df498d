"""A small service without a module, which keeps its data in one directory."""

PROGRAM = """\
import os, pathlib, socket, sys
if os.environ.get("LISTEN_FDS"):
    server = socket.socket(fileno=3)
else:
    server = socket.create_server((os.environ["HOST"], 7000))
file = pathlib.Path(sys.argv[1], "all")
notes = file.read_text() if file.exists() else ""
while True:
    with server.accept()[0] as client:
        if note := client.makefile().readline():
            notes += note
            file.write_text(notes)
            client.sendall(notes.encode())
"""
"""Loads its notes once. It adds the line that a client sends, saves all notes, and replies with them."""
UNIT = """\
[Service]
Environment=HOST=0.0.0.0
EnvironmentFile=-/etc/default/notes
ExecStart=/usr/bin/python3 /opt/notes.py /srv/notes
Restart=always
[Install]
WantedBy=multi-user.target
"""
