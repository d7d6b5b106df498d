"""A fake guard and an HTTP client for the tests of the health endpoints."""

import asyncio
import json


class FakeGuard:
    """A guard socket that answers status requests in the format of the real guard."""

    def __init__(self) -> None:
        self.permitted, self.unresponsive, self.requests = True, False, 0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while line := await reader.readline():
            self.requests += 1
            if not self.unresponsive:
                groups = [{"group": "web", "planned": [3, 1], "permitted": self.permitted}]
                writer.write(json.dumps({"id": json.loads(line)["id"], "ok": True, "groups": groups}).encode() + b"\n")
        writer.close()


async def http_request(port: int, request: str) -> tuple[int, str]:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(f"{request}\r\n\r\n".encode())
    response = (await reader.read()).decode()
    writer.close()
    return int(response.split()[1]), response.partition("\r\n\r\n")[2]
