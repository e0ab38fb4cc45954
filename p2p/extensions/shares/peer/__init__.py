"""The working folders of sessions with `share`, on a peer.

Begin with `folder`; `gate` argues that no result arrives before its files. The client's side is
`p2p.extensions.shares.client`.

- What calls have changed: `tree`, `harvests`, and for special cases `appends`.
- Files under a lock: `work`. A cleaner that deletes old files: `canary`.
- The client's absolute paths: `places` prepares the host, and each worker mounts its folder
  (`mapreduce.system.sharing.same_path`).
- A host that allows no mount: `host_links` makes links, which `mapreduce.system.sharing.linked_paths` hides
  from Python. `access_tracing.taken_paths` guards the host's own files, and `host_advice` names the
  remedy.
- A folder that stays for the next run: `kept`. Files that travel on demand: `readonly`.
"""
