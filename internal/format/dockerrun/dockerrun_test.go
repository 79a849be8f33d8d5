package dockerrun

import (
	"strings"
	"testing"
)

func mustParse(t *testing.T, command string) *Command {
	t.Helper()
	c, err := Parse(strings.Fields(command))
	if c == nil || err != nil {
		t.Fatalf("Parse(%q) = %v, %v; want a command", command, c, err)
	}
	return c
}

func TestOptionsAreInsertedAfterRun(t *testing.T) {
	for command, engine := range map[string]string{
		"docker run NEW my/app":                                  "docker",
		"/usr/bin/docker run NEW --rm my/app run":                "/usr/bin/docker",
		"podman --root /x --log-level=debug -H y run NEW my/app": "podman --root /x --log-level=debug -H y",
		"docker container run NEW my/app":                        "docker",
		"docker -D run NEW my/app":                               "docker -D",
		"docker --context run run NEW my/app":                    "docker --context run",
		"env A=/bin/docker nice -n 5 docker run NEW my/app":      "env A=/bin/docker nice -n 5 docker",
		"sudo -u docker podman run NEW my/app":                   "sudo -u docker podman",
	} {
		c := mustParse(t, strings.Replace(command, "NEW", "", 1))
		if got := strings.Join(c.With("NEW"), " "); got != command || strings.Join(c.Engine, " ") != engine {
			t.Errorf("With(NEW) = %q with engine %q, want %q with engine %q", got, c.Engine, command, engine)
		}
	}
}

func TestOtherProgramsAreIgnored(t *testing.T) {
	for _, words := range [][]string{
		nil, {"docker"}, {"server", "run"}, {"node", "docker", "run", "-d"}, {"env", "node", "docker", "run", "-d"}, {"sh", "start.sh"},
		{"podman", "system", "service"}, {"sh", "-c", "docker run -d redis && exec node server.js"}, {"sh", "-c", "exec node server.js"},
	} {
		if c, err := Parse(words); c != nil || err != nil {
			t.Errorf("Parse(%q) = %v, %v; want nil, nil", words, c, err)
		}
	}
}

func TestCommandsThatCannotWorkAreRejected(t *testing.T) {
	for remedy, commands := range map[string][]string{
		`remove "--detach"`: {"docker run -d app", "podman run --detach app", "docker run --detach=true app", "docker run -itd app",
			"docker run -dp 80:80 app", "docker run -d=1 app", "docker container run -e A=b --memory-swap -1 -d app", "sudo docker run -d app",
			"docker run --newer-flag --detach app"},
		`remove "--restart"`:     {"docker run --restart always app", "podman run --restart=on-failure:3 app"},
		`add "--rm"`:             {"docker run --name shop app", "podman run --name=shop --rm=false app"},
		`remove "--interactive"`: {"docker run -it app", "docker run -t --rm --interactive app"},
		`remove "--cidfile"`:     {"docker run --cidfile id app"},
		`nodes of a pool`: {"docker compose up", "docker -H unix:///s compose -f x.yaml run app", "docker-compose up", "podman-compose up",
			"podman compose up", "docker start -a shop", "docker container start shop", "podman kube play x.yaml", "nerdctl run app"},
	} {
		for _, command := range commands {
			for _, words := range [][]string{strings.Fields(command), {"sh", "-c", "exec " + command}} {
				if _, err := Parse(words); err == nil || !strings.Contains(err.Error(), remedy) {
					t.Errorf("Parse(%q) = %v, want an error with %q", words, err, remedy)
				}
			}
		}
	}
	if _, err := Parse([]string{"bash", "-ec", "docker run --rm app\n"}); err == nil || !strings.Contains(err.Error(), "the command itself") {
		t.Errorf("Parse of docker run inside a shell = %v, want an error that recommends the command itself", err)
	}
}

func TestObstacles(t *testing.T) {
	for command, want := range map[string]string{
		"docker run app -d --privileged --security-opt seccomp=x": "",
		"docker run --detach=false --restart no -t app":           "",
		"docker run -e -d -ed=1 --privileged=false app":           "",
		"docker run --security-opt no-new-privileges app":         "",
		"podman run --privileged -it --name a --replace app":      "",
		"podman run --rootfs /root/fs server -d":                  "",
		"docker run --rm --privileged app":                        "--privileged",
		"docker run --privileged=true app":                        "--privileged",
		"docker run --security-opt seccomp:unconfined app":        "seccomp",
		"podman run --security-opt=seccomp=x.json app":            "seccomp",
		"docker run --runtime io.containerd.kata.v2 app":          "own kernel",
		"podman --runtime /usr/bin/runsc run app":                 "own kernel",
		"podman -r run app":                                       "its service",
		"podman-remote run app":                                   "its service",
		"sudo docker run app":                                     "its user",
	} {
		if got := mustParse(t, command).Obstacle(); !strings.Contains(got, want) || (want == "" && got != "") {
			t.Errorf("Obstacle() of %q = %q, want %q", command, got, want)
		}
	}
}

func TestUniqueOption(t *testing.T) {
	for command, want := range map[string]string{
		"docker run app --name shop":                   "",
		"docker run -P -p 9090 -p 0:9091 app":          "",
		"docker run -p 127.0.0.1::9090 -p [::1]::1 a":  "",
		"docker run -p 9000-9009:9090 app":             "",
		"docker run --net host -p 9090:9090 app":       "",
		"docker run --rm --name shop app":              "--name shop",
		"podman run --replace --name=shop app":         "--name shop",
		"docker run --net shop --ip 172.20.0.5 app":    "--ip 172.20.0.5",
		"docker run -p 80 -p 9090:90/udp app":          "--publish 9090:90/udp",
		"docker run -p [::1]:9090:90 app":              "--publish [::1]:9090:90",
		"docker run --publish 9000-9001:9000-9001 app": "--publish 9000-9001:9000-9001",
	} {
		if got := mustParse(t, command).UniqueOption(); got != want {
			t.Errorf("UniqueOption() of %q = %q, want %q", command, got, want)
		}
	}
}

func TestPublish(t *testing.T) {
	for command, want := range map[string]string{
		"docker run app":                        "--publish 127.0.0.1::3000",
		"docker run --net host app":             "",
		"docker run --net=none app":             `its port cannot be published; remove "--network none"`,
		"docker run --network container:db app": `its port cannot be published; remove "--network container:db"`,
		"podman run --pod shop app":             `its port cannot be published; remove "--pod"`,
	} {
		options, err := mustParse(t, command).Publish(3000)
		got := strings.Join(options, " ")
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("Publish(3000) for %q = %q, want %q", command, got, want)
		}
	}
}

func TestPublishedPortMustDifferFromTheListener(t *testing.T) {
	for _, c := range []struct {
		option, listener string
		conflict         bool
	}{
		{"-p 8080:3000", ":8080", true},
		{"-p8080:3000/tcp", "127.0.0.1:8080", true},
		{"--publish=[::1]:8080:3000", "[::1]:8080", true},
		{"-p=127.0.0.1:8080:3000", "0.0.0.0:8080", true},
		{"-p 127.0.0.1:8080:3000", "192.0.2.1:8080", false},
		{"-p 8080:3000/udp", ":8080", false},
		{"-p 3000:8080", ":8080", false},
		{"-p 8080", ":8080", false},
	} {
		if err := mustParse(t, "docker run "+c.option+" app").CheckListener(c.listener); (err != nil) != c.conflict {
			t.Errorf("CheckListener(%q) with %s = %v, want conflict: %t", c.listener, c.option, err, c.conflict)
		}
	}
}
