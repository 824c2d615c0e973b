"""All rows. Those of one scene run in this order, in which rows that only read come first."""

import importlib

from features.row import Row

SUBJECTS = """api notify commands discovery rollout changes services routes access filters transfers grpc_web sidecar
    networks envoy grpc acme gossip containers providers"""
ROWS: list[Row] = [
    row for subject in SUBJECTS.split() for row in importlib.import_module(f"features.rows_{subject}").rows
]
