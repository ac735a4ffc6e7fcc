"""The Helm chart, and a chart that depends on it."""

import json
import shutil
from pathlib import Path

CHART = Path(__file__).parents[2] / "deploy" / "helm"


def write_parent_chart(directory):
    dependency = {"name": "raftkv", "version": "*", "condition": "raftkv.enabled"}
    parent = {"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": [dependency]}
    (directory / "Chart.yaml").write_text(json.dumps(parent))
    shutil.copytree(CHART, directory / "charts" / "raftkv")
