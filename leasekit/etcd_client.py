"""A compatibility alias of `leasekit.etcd.client`."""

from leasekit.etcd.client import Client, Doubt, EtcdError

__all__ = ["Client", "Doubt", "EtcdError"]
