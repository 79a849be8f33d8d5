# boot-debian.sh DEBIAN DIR [SHARED...] runs the systemd of the installation in DEBIAN. It must be the first process of new mount, PID and
# cgroup namespaces. DIR is an empty folder. All changes stay in memory. The guest can read the SHARED folders below /host.
[ $$ = 1 ]
mount -t tmpfs changes "$2"
cd "$2"
mkdir -m 755 upper work root
mount -t overlay root -o "lowerdir=$1,upperdir=upper,workdir=work" root
cd root
shift 2
for shared; do
	mkdir -p "host$shared"
	mount -o bind,ro "$shared" "host$shared"
done

# The guest gets its own device files, and cannot change the kernel's settings.
mount -t tmpfs -o mode=755 dev dev
mknod -m 666 dev/null c 1 3
mknod -m 666 dev/zero c 1 5
mknod -m 666 dev/full c 1 7
mknod -m 666 dev/random c 1 8
mknod -m 666 dev/urandom c 1 9
mknod -m 666 dev/tty c 5 0
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666 pts dev/pts
ln -s pts/ptmx dev/ptmx
mount -t proc proc proc
mount -o bind,ro proc/sys proc/sys
mount -t sysfs -o ro sys sys
mount -t cgroup2 cgroup sys/fs/cgroup
ln -s /dev/null etc/systemd/system/timers.target
ln -s /dev/null etc/systemd/system/getty.target
ln -s /dev/null etc/systemd/system/systemd-binfmt.service

pivot_root . mnt
cd /
/usr/bin/umount --lazy /mnt
echo booting
exec /usr/bin/env -i container=test /usr/bin/setpriv \
	--bounding-set=-sys_time,-sys_module,-sys_rawio,-syslog,-wake_alarm,-audit_read,-audit_control /sbin/init
