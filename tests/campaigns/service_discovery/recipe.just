# micromamba installs consul, etcd and kube-apiserver from conda-forge if they are not on the PATH.
# Test service discovery against real Consul and Kubernetes servers.
service-discovery:
    #!/usr/bin/env bash
    set -euo pipefail
    export PATH="$PATH:$PWD/target/registries/bin"
    hash consul etcd kube-apiserver 2>/dev/null || micromamba create -y -p "$PWD/target/registries" -c conda-forge consul etcd kubernetes-server
    LB_DEMAND_TOOLS=1 tests/run --ignored --jobs 1 modules::discovery::registries::
