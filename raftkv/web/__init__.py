"""The HTTP port: metrics, health checks and the dashboard.

Begin with `http_port.py`, which has the routes. `metrics.py` and `readiness.py` answer monitors and proxies, and
`console.py` answers the dashboard in `page/`. `loading.py` answers while the member loads its data.
"""
