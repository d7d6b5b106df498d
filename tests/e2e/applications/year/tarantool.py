"""The in-memory database Tarantool. Each record is a tuple, which it writes to its log before it answers."""

from tests.e2e.applications.browser import PASSWORD
from tests.e2e.applications.images import Software
from tests.e2e.applications.year.base import Service
from tests.e2e.applications.year.releases import debian_release

_SETUP = f"""
cat >/etc/tarantool/instances.available/stock.lua <<'END'
box.cfg{{listen = 3301}}
box.once("schema", function()
    box.schema.space.create("articles"):create_index("primary", {{parts = {{1, "string"}}}})
    box.schema.user.create("alice", {{password = "{PASSWORD}"}})
    box.schema.user.grant("alice", "read,write", "space", "articles")
end)
END
ln -s ../instances.available/stock.lua /etc/tarantool/instances.enabled/
"""
_CLIENT = f"""
articles() {{ timeout 30 tarantool - $server "$@" <<'END'
local connection = require("net.box").connect(arg[1], 3301, {{user = "alice", password = "{PASSWORD}"}})
assert(connection:is_connected(), connection.error)
if arg[2] then connection.space.articles:insert{{arg[2]}} end
for _, article in ipairs(connection.space.articles:select()) do print(article[1]) end
os.exit()
END
}}
store() {{ articles $1; }}
list() {{ articles; }}
"""
TARANTOOL = Service(
    "tarantool@stock",
    Software(["tarantool"], _SETUP),  # It recommends a compiler.
    _CLIENT,
    Software(["tarantool"]),
    debian_release("tarantool"),
)
