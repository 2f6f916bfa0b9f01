"""Internals of mp_trainer.export and mp_trainer.exported. Start with graph.py."""
