"""The low-level store on etcd."""
