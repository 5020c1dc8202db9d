"""The code that all Python tests share: nodes, clusters, links, disks and clients."""
