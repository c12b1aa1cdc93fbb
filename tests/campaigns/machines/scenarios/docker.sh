# shellcheck shell=bash disable=SC2154
# Builds and runs the container image with Debian's Docker, and discovers its containers from the service.
fresh_machines lb1
need_guest

must "Docker starts" on lb1 systemctl start docker
must "the base image is imported" on lb1 docker import /lab/base.tar debian:bookworm-slim
must "the manual's command builds the image" shell lb1 "cd /lab/project; $(grep '^docker build' docs/install.md)"
try "the image passes tests/campaigns/packages/image" on lb1 env IMAGE=lb /lab/project/tests/campaigns/packages/image

must "lb is installed" install_lb lb1
put lb1 /srv/web/haproxy.cfg <tests/campaigns/machines/servers.cfg
install_site lb1
on lb1 sed -i '/session-failover/d; /server web2/d; s,server web1.*,discover docker /run/docker.sock app=web port 8080,' "$config"
must "lb starts with Docker discovery" on lb1 systemctl start lb
try "  the worker is neither root nor in the group docker" shell lb1 \
    "ps -o user=,supgrp= \$(lb ctl show info | sed -n 's/^Pid: //p') | grep ^haproxy | grep -v docker"

reports_empty_backend() { ! on lb1 lb status >"$scratch/status" && grep -w web "$scratch/status"; }
must "a container starts" on lb1 docker run --detach --pull=never --name web --label app=web \
    --volume /srv/web:/usr/local/etc/haproxy:ro lb
try "  lb sends requests to it" eventually get http://10.0.0.1:8000
try "  the status is OK" within 180 on lb1 lb status
must "the container stops" on lb1 docker stop web
try "  the status reports the backend" eventually reports_empty_backend
must "Docker and the container restart" shell lb1 "systemctl restart docker.socket docker; docker start web"
try "  lb sends requests to it" eventually get http://10.0.0.1:8000
