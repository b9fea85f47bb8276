"""The stages of a rollout, which ../steps.py puts in order. All work through tasks.py."""
