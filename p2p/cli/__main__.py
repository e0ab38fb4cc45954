"""`python -m p2p.cli` is `ringreduce`, too."""

from p2p.cli import main

main()
