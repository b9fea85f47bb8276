"""The run that docs/reference/performance.md publishes.

parts   the commands of that run, and which of them run together
tables  their results as Markdown
plots   their results as images
pages   puts both into the documentation
"""
