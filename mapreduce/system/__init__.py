"""What all folders share: durable files, signals, limits of the machine, and safe text for messages."""
