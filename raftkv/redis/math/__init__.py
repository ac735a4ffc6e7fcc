"""Numbers exactly as Redis parses and computes them: doubles, long doubles, geohashes and HyperLogLogs.

Each file has one of them. Begin with `double.py`.
"""
