"""The time series database VictoriaMetrics. Each record is a sample, which is saved after a few seconds."""

from tests.e2e.applications.images import Software
from tests.e2e.applications.year.base import Service
from tests.e2e.applications.year.releases import debian_release

_CLIENT = """
api() { curl -fsS -m 20 http://$server:8428/api/v1/"$@"; }
store() { api import/prometheus -d "temperature{sensor=\\"$1\\"} 21"; }
list() { api export -d 'match[]=temperature'; }
"""
VICTORIA_METRICS = Service(
    "victoria-metrics",
    Software(["victoria-metrics"], recommends=True),
    _CLIENT,
    Software(["curl"]),
    debian_release("victoria-metrics", needs="curl"),
    saves_late=True,
)
