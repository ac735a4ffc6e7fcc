"""``raftkv kubernetes``: what the pods of the chart in deploy/helm run. No other code knows Kubernetes.

    api.py      the three objects that the pods may use
    pod.py      this pod, and the questions that it asks the others
    secrets.py  fills the Secret
    copies.py   restores the Secret and the ConfigMap after a forced upgrade
    start.py    runs the member. Pod 1 begins the cluster, once
    stop.py     keeps a pod that the others need, and removes one that is scaled away
    begin.py    an operator's ways on after most volumes are lost

The members have `node.id = "auto"`, so they replace a lost volume by themselves (`datadir/auto_id.py`).

Each group is a StatefulSet with a ConfigMap of its own, and a pod looks only at those of its group.
"""
