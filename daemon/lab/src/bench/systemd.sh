#!/bin/bash
# Boots systemd as process 1 of a test node, in new PID and mount namespaces: systemd.sh NODE_DIR
# The node shares the machine's files, so all that systemd and dpkg write goes to overlays. It loads none of the
# machine's units or generators.
set -eu
dir=$1
resolver=$(cat /etc/resolv.conf)
for shared in etc usr var/lib var/log var/cache; do
    layer=$dir/system/$shared
    mkdir -p "$layer/upper" "$layer/work"
    mount -t overlay -o "lowerdir=/$shared,upperdir=$layer/upper,workdir=$layer/work" overlay "/$shared"
done
rm -f /etc/resolv.conf; echo "$resolver" > /etc/resolv.conf
rm -f /etc/hostname; hostname > /etc/hostname
for global in fs kernel vm; do mount --bind -o ro /proc/sys/$global /proc/sys/$global; done
mount -t tmpfs tmpfs /tmp
mkdir -p /run/dev
mount -t tmpfs -o mode=755 tmpfs /run/dev
mkdir /run/dev/net
for device in null zero full random urandom fuse net/tun; do cp -a /dev/$device /run/dev/$device; done
mount --move /run/dev /dev

units=/etc/systemd/system
mkdir -p $units "$dir/system/units" /run/no-generators
mount --bind "$dir/system/units" $units
for target in sysinit basic network-online multi-user; do printf '[Unit]\nDescription=%s\n' $target > $units/$target.target; done
cat > $units/docker.service << END
[Service]
Type=notify
ExecStart=$(command -v dockerd) --host=unix:///var/run/docker.sock --host=unix://$dir/docker.sock --data-root=$dir/docker \
    --storage-driver=overlay2 --log-level=warn --shutdown-timeout=1
Delegate=yes
KillMode=process
StandardOutput=append:$dir/engine.log
END
mkdir -p $units/gaggle.service.d
printf '[Service]\nStandardOutput=append:%s\n' "$dir/daemon.log" > $units/gaggle.service.d/log.conf

exec env -i container=gaggle-test SYSTEMD_UNIT_PATH=$units SYSTEMD_GENERATOR_PATH=/run/no-generators \
    SYSTEMD_ENVIRONMENT_GENERATOR_PATH=/run/no-generators /lib/systemd/systemd --system --unit=multi-user.target --log-target=null
