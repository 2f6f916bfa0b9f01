"""Internals of mp_trainer.method and mp_trainer.methodexport. Start with trace.py.

This file imports nothing, because the mp command loads options.py without torch.
"""
