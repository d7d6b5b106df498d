"""The location of the accessibility checker that the browser tests run."""

from tests import ROOT

AXE_SCRIPT = ROOT / "web/node_modules/axe-core/axe.min.js"
