package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

// keepData runs Redis, a PostgreSQL container and a program that depends on Redis under each packaged unit.
func keepData(t *testing.T, debian, deb string) {
	t.Parallel()
	for _, c := range []struct {
		unit, engine string
		events       []dataEvent
	}{
		{"roost", "docker", []dataEvent{restartUnit, crashSupervisor, crashAndStop, upgradeAndStop}},
		{"roost-agent", "docker", []dataEvent{crashAndStop, stopUnit}},
		{"roost-services", "podman", []dataEvent{restartUnit, crashSupervisor, upgradeAndStop, shutDown}},
	} {
		t.Run(c.unit+" "+c.engine, func(t *testing.T) {
			t.Parallel()
			newDataSite(t, debian, deb, c.unit, c.engine).survive(t, c.events...)
		})
	}
}

// TestPackageKeepsDataInRareStops has the combinations and the long waits for which CI has no time.
func TestPackageKeepsDataInRareStops(t *testing.T) {
	t.Parallel()
	debian := newDebian(t)
	deb := buildDeb(t)
	old := releasedDeb(t, deb)
	for _, c := range [][2]string{{"roost", "docker"}, {"roost-agent", "docker"}, {"roost-agent", "podman"}, {"roost-services", "docker"}, {"roost-services", "podman"}} {
		unit, engine := c[0], c[1]
		t.Run("all events "+unit+" "+engine, func(t *testing.T) {
			t.Parallel()
			newDataSite(t, debian, deb, unit, engine).survive(t, stopUnit, restartUnit, upgradeAndStop, crashSupervisor, crashMain, crashAndStop, shutDown, crashAndShutDown)
		})
		if engine != "docker" {
			continue
		}
		t.Run("from the latest release "+unit, func(t *testing.T) {
			t.Parallel()
			s := newDataSite(t, debian, old, unit, engine)
			s.write(t, "/roost.deb", readText(t, deb))
			if unit == "roost-agent" { // it keeps its old binary, which does not know the container's stop signal
				s.sh(t, installPackage+"; systemctl restart roost-agent; : >/data/pg/log")
				s.stops++
				s.unloggedStops++
				s.awaitServices(t)
			}
			s.survive(t, upgradeAndStop)
		})
		for _, event := range []dataEvent{stopUnit, crashAndStop} {
			t.Run("slow program "+unit+" "+event.name, func(t *testing.T) {
				t.Parallel()
				s := newDataSite(t, debian, deb, unit, engine)
				s.slowDown(t)
				s.survive(t, event)
			})
		}
	}
	t.Run("hung supervisor", func(t *testing.T) {
		t.Parallel()
		s := newDataSite(t, debian, deb, "roost-services", "docker")
		s.override(t, s.unit, "TimeoutStopSec=5")
		s.survive(t, dataEvent{"timeout", "kill -STOP $supervisor; systemctl stop $unit", true})
	})
}

// dataEvent is a script that makes all programs stop once. It has the variables unit and supervisor.
type dataEvent struct {
	name, script string
	staysDown    bool
}

const (
	killMain = "systemctl kill --kill-who=main --signal=KILL $unit\n"
	// startShutdown stops the units as a shutdown does, but leaves the guest running.
	startShutdown = "systemctl start almost-off.target"
)

var (
	stopUnit         = dataEvent{"stop", "systemctl stop $unit", true}
	restartUnit      = dataEvent{"restart", "systemctl restart $unit", false}
	upgradeAndStop   = dataEvent{"upgrade and stop", installPackage + "; systemctl stop $unit", true}
	crashSupervisor  = dataEvent{"crash of the supervisor", "kill -KILL $supervisor", false}
	crashMain        = dataEvent{"crash", killMain, false}
	crashAndStop     = dataEvent{"crash and stop", killMain + "systemctl stop $unit", true}
	shutDown         = dataEvent{"shutdown", startShutdown, true}
	crashAndShutDown = dataEvent{"crash and shutdown", killMain + startShutdown, true}
)

// dataSite is a guest whose services have data.
type dataSite struct {
	*packageSite
	unit          string // which has the programs
	file          string // of the services
	stored        int    // keys, and rows
	stops         int
	unloggedStops int // those that are missing from PostgreSQL's log
}

// installPrograms makes this machine's programs available in a guest, whose own libraries come first. It creates a database, and the
// files of a container that gets /usr and /host as volumes. Its arguments are the directories of PostgreSQL's programs and of Docker.
const installPrograms = `
ls -d /host/usr/lib/*-linux-gnu >/etc/ld.so.conf.d/zz-host.conf
ldconfig -X
ln -s /host/usr/lib/postgresql /usr/lib
ln -s /host/usr/share/postgresql /host/usr/share/containers /usr/share
ln -s /host/usr/bin/redis-server /host/usr/bin/redis-cli /host/usr/bin/podman /host/usr/bin/conmon /host/usr/sbin/runc %[1]s/psql %[1]s/postgres /usr/bin
install -d -o roost -g roost /data /image /image/etc
runuser -u roost -- %[1]s/initdb -N --locale C -A trust -U postgres -D /data/pg
echo 'host all all all trust' >>/data/pg/pg_hba.conf
cat >>/data/pg/postgresql.conf <<END
listen_addresses = '*'
unix_socket_directories = ''
shared_buffers = 1MB
logging_collector = on
log_directory = '.'
log_filename = 'log'
END
cp /etc/passwd /etc/group /etc/ld.so.cache /image/etc
cp -P /lib* /bin /image
printf '[Unit]\nDefaultDependencies=no\nRequires=shutdown.target\nAfter=shutdown.target\n' >/etc/systemd/system/almost-off.target
`

// dockerUnit has the lines of Docker's own unit that matter for a stop.
const dockerUnit = `[Service]
Type=notify
Environment=PATH=/usr/bin:/usr/sbin:/opt/docker
ExecStart=/opt/docker/dockerd --bridge none --userland-proxy=false --iptables=false --ip-forward=false --storage-driver vfs --group roost --default-ulimit nofile=1024:1024
Delegate=yes
KillMode=process
[Install]
WantedBy=multi-user.target
`

// newDataSite starts the services under unit. With Docker, the units are unchanged, so Roost is not root, and proxies to the container.
// With Podman, they have User=root, and the container takes over the listener.
func newDataSite(t *testing.T, debian, deb, unit, engine string) *dataSite {
	for _, name := range []string{"redis-server", "podman", "runc"} {
		program(t, name)
	}
	postgres, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	if len(postgres) == 0 {
		missing(t, "PostgreSQL is not installed")
	}
	dockerd := findDockerd(t)
	docker := map[string]string{}
	shared := []string{"/usr"}
	for _, name := range []string{"dockerd", "docker", "containerd", "containerd-shim-runc-v2"} {
		path, err := filepath.EvalSymlinks(findBeside(dockerd, name))
		if err != nil {
			missing(t, name+" is not installed")
		}
		docker[name] = path
		shared = append(shared, filepath.Dir(path))
	}
	s := &dataSite{packageSite: newPackageSite(t, debian, deb, shared...), unit: unit, file: packageConfig}
	s.sh(t, "systemctl disable --now roost"+fmt.Sprintf(installPrograms, postgres[len(postgres)-1]))

	run := "run --rm --user " + s.sh(t, "id -u roost") + " -v /usr:/usr:ro -v /host:/host:ro -v /data/pg:/data "
	if engine == "docker" {
		s.write(t, "/etc/systemd/system/docker.service", dockerUnit)
		for name, path := range docker {
			s.sh(t, fmt.Sprintf("mkdir -p /opt/docker; ln -s /host%s /opt/docker/%s", path, name))
		}
		s.sh(t, "ln -s /opt/docker/docker /usr/bin; systemctl enable --now docker; tar -cC /image . | docker import --change 'STOPSIGNAL SIGINT' - postgres")
		run = "docker " + run + "--network host postgres"
	} else {
		s.override(t, "roost", "User=root\nGroup=root")
		s.override(t, unit, "User=root\nGroup=root")
		run = "podman --storage-driver vfs --runtime runc " + run +
			"--network none --pids-limit 0 --ulimit nofile=1024:1024 --ulimit nproc=4096:4096 --stop-signal SIGINT --rootfs /image"
	}
	var listeners, services string
	for _, v := range []struct{ name, address, settings string }{
		{"redis", ":6380", `port: 6379, command: "redis-server --dir /var/lib/DATA --protected-mode no --save '3600 1'"`},
		{"postgres", ":5433", `port: 5432, ready: { protocol: postgres }, command: "` + run + ` /usr/bin/postgres -D /data"`},
		{"shop", ":3001", `port: 3000, depends_on: [ redis ], command: "perl /shop.pl ` + s.ip + ` 0.5"`},
	} {
		if unit == "roost-agent" {
			v.settings += `, address: "` + v.address + `"`
		}
		listeners += fmt.Sprintf("  %s: { address: %q, service: %[1]s }\n", v.name, v.address)
		services += fmt.Sprintf("  %s: { %s }\n", v.name, v.settings)
	}
	s.write(t, "/shop.pl", readText(t, "testdata/shop.pl"))
	if unit == "roost-agent" {
		s.file = "/etc/roost/services/all.yaml"
		s.write(t, s.file, strings.ReplaceAll(services, "DATA", "roost-agent"))
		s.write(t, "/etc/roost/agent.env", "OPTIONS=--join 127.0.0.1:7947 --advertise "+s.ip+" --gossip-key /etc/roost/gossip.key --drain 0s")
		s.sh(t, "(umask 027; roost keygen >/etc/roost/gossip.key); chgrp roost /etc/roost/gossip.key")
	} else {
		s.write(t, s.file, "listeners:\n"+listeners+"services:\n"+strings.ReplaceAll(services, "DATA", "roost"))
		s.sh(t, "systemctl enable roost")
	}
	s.sh(t, "systemctl enable "+unit+"; systemctl start multi-user.target")
	t.Cleanup(func() {
		if t.Failed() {
			logs, _ := s.try(t, "tail -n 20 /var/lib/roost*/services/*.log /data/pg/log")
			t.Log(logs)
		}
	})
	s.awaitServices(t)
	s.sh(t, s.sql("create unlogged table carts (n int)")) // a recovery empties such a table
	return s
}

func (s *dataSite) sql(text string) string {
	return fmt.Sprintf("psql -h %s -p 5433 -U postgres -Atc '%s'", s.ip, text)
}

func (s *dataSite) redis(words string) string {
	return fmt.Sprintf("redis-cli -h %s -p 6380 %s", s.ip, words)
}

// awaitServices wakes all services.
func (s *dataSite) awaitServices(t *testing.T) {
	t.Helper()
	s.await(t, fmt.Sprintf("bash -c 'head -1 </dev/tcp/%s/3001'", s.ip), "open")
	s.await(t, s.redis("ping"), "PONG")
	s.await(t, s.sql("select 1"), "1")
}

// slowDown makes a program need longer to stop than systemd allows by default.
func (s *dataSite) slowDown(t *testing.T) {
	s.sh(t, "systemctl stop roost "+s.unit)
	s.sh(t, `sed -i 's/ 0.5"/ 100", stop_timeout: 5m/' `+s.file+"; systemctl start multi-user.target")
	s.stops++
	s.awaitServices(t)
}

// survive adds 100 keys and rows before each event, and checks after it that each program has stopped cleanly, and kept all data.
func (s *dataSite) survive(t *testing.T, events ...dataEvent) {
	const programs = "-f '^(redis-server|/usr/bin/postgres|perl) '"
	for _, e := range events {
		s.sh(t, s.redis(fmt.Sprintf("mset $(seq -f 'key%%g v' %d %d)", s.stored+1, s.stored+100)))
		s.sh(t, s.sql("insert into carts select generate_series(1, 100)"))
		s.stored += 100
		before := s.sh(t, "pgrep -d, "+programs)

		s.sh(t, "unit="+s.unit+"; supervisor=$(pgrep -f '^/usr/bin/roost supervise')\n"+e.script)
		s.stops++
		if e.staysDown {
			s.wantOutput(t, "pgrep -a "+programs+" || pgrep -af '^/usr/bin/roost (supervise|after-stop)'", "")
			s.sh(t, "systemctl start multi-user.target")
		}
		s.await(t, "ps -o comm= -p "+before, "")
		s.awaitServices(t)

		got := s.sh(t, fmt.Sprintf("echo $(%s | wc -l) keys, $(%s) rows, $(%s) stops of the shop, $(grep -c 'fast shutdown' /data/pg/log) fast and $(grep -c 'smart shutdown' /data/pg/log) smart shutdowns",
			s.redis("keys 'key*'"), s.sql("select count(*) from carts"), s.redis("get stops")))
		want := fmt.Sprintf("%d keys, %[1]d rows, %d stops of the shop, %d fast and 0 smart shutdowns", s.stored, s.stops, s.stops-s.unloggedStops)
		if got != want {
			t.Fatalf("after %q: %s; want %s", e.name, got, want)
		}
		t.Logf("after %q: %s", e.name, got)
	}
}
