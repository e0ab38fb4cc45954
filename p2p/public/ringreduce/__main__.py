"""`python -m ringreduce` is the `ringreduce` command."""

from p2p.cli import main

if __name__ == "__main__":
    main()
