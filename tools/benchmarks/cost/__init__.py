"""What a job costs on one machine and on a ring, beside the best tool for one machine."""
