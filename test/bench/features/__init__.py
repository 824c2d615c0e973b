"""The parts of breadth.py. A file rows_*.py has rows, and scene_*.py the mesh on which they run."""
