"""Writes a cluster's directory, and adds or removes its hosts and services. Changes no host."""
