"""The message broker ActiveMQ, with Debian's example instance. Each record is a persistent message."""

from tests.e2e.applications.images import Software
from tests.e2e.applications.year.base import Service
from tests.e2e.applications.year.releases import debian_release

_SETUP = """
ln -s ../instances-available/main /etc/activemq/instances-enabled/
sed -i s,tcp://127.0.0.1:,tcp://0.0.0.0:, /etc/activemq/instances-available/main/activemq.xml
"""
_CLIENT = """
activemq() { timeout 60 java -Dactivemq.home=/usr/share/activemq -jar /usr/share/activemq/bin/activemq.jar "$@"; }
store() { activemq producer --brokerUrl tcp://$server:61616 --destination orders --messageCount 1 --message $1; }
# The exit status of browse is 0 even without a broker.
list() { activemq browse --amqurl tcp://$server:61616 orders | grep item-; }
"""
ACTIVEMQ = Service(
    "activemq",
    Software(["activemq"], _SETUP, recommends=True),
    _CLIENT,
    Software(["activemq"]),
    debian_release("activemq"),
)
