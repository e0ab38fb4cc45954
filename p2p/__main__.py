"""`python -m p2p` is `ringreduce`."""


def _run() -> None:
    from p2p.cli import main

    main()


if __name__ == "__main__":
    _run()
