# 'hasys module check' runs this test. It installs the service on two servers and protects it with hasys. A client
# writes while the service is killed, is moved, and loses its server. Replace this small service with your own. <name>
# stands for the answer to a question.
set: {unit: notes.service, folder: /srv/notes, port: 7000}

# The commands that set up a new server. This example appends one line for each connection to a file.
server: |
  cat >/usr/local/bin/notes <<'end'
  #!/usr/bin/python3
  import os, socketserver
  class Note(socketserver.StreamRequestHandler):
      def handle(self):
          with open("/srv/notes/all", "a+") as notes:
              line = self.rfile.readline().decode()
              if line == "all\n":
                  notes.seek(0)
                  self.wfile.write(notes.read().encode())
                  return
              notes.write(line)
              notes.flush()
              os.fsync(notes.fileno())          # Otherwise a power loss may lose the write.
              self.wfile.write(b"kept\n")
  socketserver.TCPServer.allow_reuse_address = True
  socketserver.TCPServer(("0.0.0.0", 7000), Note).serve_forever()
  end
  chmod +x /usr/local/bin/notes
  mkdir -p /srv/notes
  cat >/etc/systemd/system/notes.service <<end
  [Service]
  ExecStart=/usr/local/bin/notes
  [Install]
  WantedBy=multi-user.target
  end
  systemctl enable --now notes

# Runs on the client with a new number in $n each time. It must succeed only if the service confirmed that the number is
# stored durably.
write: bash -c 'exec 3<>/dev/tcp/<address>/7000; echo $n >&3; read -t 2 said <&3; [ "$said" = kept ]'
# Runs on the client and prints every stored number. No confirmed number may be missing.
read: bash -c 'exec 3<>/dev/tcp/<address>/7000; echo all >&3; cat <&3'
# The process that the test kills.
kill: /usr/local/bin/notes
