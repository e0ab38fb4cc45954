"""Starting and stopping peers on other machines over SSH: `ringreduce up` and `ringreduce down`."""
