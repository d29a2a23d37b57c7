package compose

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"
)

// TestComposeMeaning covers keys whose meaning in Docker Compose the service API expresses differently.
func TestComposeMeaning(t *testing.T) {
	for name, c := range map[string]struct{ file, want, not, note string }{
		"endpoint":         {file: "a: {image: x}", want: `"EndpointSpec":{"Mode":"vip"}`},
		"empty entrypoint": {file: "a: {image: x, entrypoint: []}", want: `"Command":[""]`},
		"blank entrypoint": {file: `a: {image: x, entrypoint: ""}`, want: `"Command":[""]`},
		"no entrypoint":    {file: "a: {image: x, entrypoint: null}", not: `"Command"`},
		"tmpfs options": {
			file: "a: {image: x, tmpfs: ['/run:exec,uid=7,size=1k']}", want: `{"SizeBytes":1024,"Options":[["exec"],["uid","7"]]}`,
		},
		"tmpfs defaults": {file: "a: {image: x, tmpfs: ['/run:exec,noexec,nosuid']}", not: "TmpfsOptions"},
		"bound port":     {file: "a: {image: x, ports: ['127.0.0.1:53:53/udp', '80:80']}", want: `"skep.publish.address":"53/udp=127.0.0.1"`},
		"two addresses": {
			file: "a: {image: x, ports: ['127.0.0.1:81:80', '[::1]:81:80']}", want: `"81=127.0.0.1,81=::1"`, not: `"ingress"},{`,
		},
		"bound and open": {file: "a: {image: x, ports: ['127.0.0.1:81:80', '81:80']}", not: "skep.publish.address"},
		"open to IPv6":   {file: "a: {image: x, ports: ['0.0.0.0:81:80', '[::]:81:80', '82:80']}", want: `"skep.publish.address":"81=::"`},
		"bound, with labels": {
			file: "a: {image: x, ports: ['127.0.0.1:81:80', '82:82'], deploy: {labels: {skep.publish.address: 82=::1}}}",
			want: `"82=::1,81=127.0.0.1"`,
		},
		"port range": {file: "a: {image: x, ports: ['8000-8010:80']}", want: `"PublishedPort":8000`, note: "port 8000 is published"},
		"bridge": {
			file: "a: {image: x}\nnetworks: {default: {driver: bridge, driver_opts: {com.docker.network.bridge.name: br0}}}",
			want: `"Driver":"overlay"`, not: "br0", note: "in place of a bridge",
		},
		"dots": {
			file: "a.b: {image: x, networks: [n.m]}\nnetworks: {n.m: {}}", want: `{"Target":"s_n-m","Aliases":["a.b"]}`, not: "s_a.b", note: "s_a-b",
		},
		"other template":   {file: "a: {image: x, environment: {T: 'a/{{ .ID }}'}}", want: `T=a/{{\"{{\"}} .ID }}`, note: "unchanged"},
		"own template":     {file: "a: {image: x, environment: {T: '{{.Task.Slott}}'}}", want: `T={{.Task.Slott}}`},
		"empty profile":    {file: "a: {image: x, profiles: ['', p]}", want: `"Key":"a"`},
		"decimal mode":     {file: "a: {image: x, configs: [{source: c, mode: 755}]}\nconfigs: {c: {content: x}}", note: "write 0755"},
		"low decimal mode": {file: "a: {image: x, configs: [{source: c, mode: 440}]}\nconfigs: {c: {content: x}}", note: "means 0670: write 0440"},
		"quoted mode":      {file: "a: {image: x, configs: [{source: c, mode: '0o400'}]}\nconfigs: {c: {content: x}}", want: `"Mode":256`},
		"decimal of tmpfs": {file: "a: {image: x, volumes: [{type: tmpfs, target: /t, tmpfs: {mode: 1777}}]}", note: "write 01777"},
		"PWD":              {file: "a: {image: x, volumes: ['${PWD}/f:/f']}", want: `/compose/f"`},
		"build":            {file: "a: {build: .}", want: `"Image":"s-a"`},
		"build with image": {file: "a: {image: x, build: .}", want: `"Needed":false`, note: "add --build"},
		"build secrets":    {file: "a: {build: {context: ., ssh: [default]}}", want: `"Unsupported":["ssh"]`},
		"plain dependency": {file: "a: {image: x, depends_on: [b]}\n b: {image: x}", want: `"After":["b"],"AfterEnd":null,"Optional":["b"]`},
		"not required": {
			file: "a: {image: x, depends_on: {b: {condition: service_healthy, required: false}}}\n b: {image: x}", want: `"Optional":["b"]`,
		},
		"required health": {
			file: "a: {image: x, depends_on: {b: {condition: service_healthy}}}\n b: {image: x}", want: `"After":["b"]`, not: "Optional",
		},
	} {
		t.Run(name, func(t *testing.T) {
			got := withSkep(t, "services:\n "+c.file)
			if got.err != nil {
				t.Fatal(got.err)
			}
			if !strings.Contains(got.asked, c.want) || c.not != "" && strings.Contains(got.asked, c.not) || !strings.Contains(got.said, c.note) {
				t.Errorf("want %s and not %s, with the note %q; got\n%s\n%s", c.want, c.not, c.note, got.asked, got.said)
			}
		})
	}
}

// TestDenseDependencies: each service depends on all before it, which makes 2^59 paths.
func TestDenseDependencies(t *testing.T) {
	text, before := "services:\n", []string{}
	for i := range 60 {
		list, err := json.Marshal(before)
		if err != nil {
			t.Fatal(err)
		}
		text += fmt.Sprintf("  s%d: {image: x, depends_on: %s}\n", i, list)
		before = append(before, fmt.Sprint("s", i))
	}
	file, loaded := keyDir(t, text), make(chan error, 1)
	go func() {
		_, err := Load(t.Context(), Options{Files: []string{file}})
		loaded <- err
	}()
	select {
	case err := <-loaded:
		if err != nil {
			t.Fatal(err)
		}
	case <-time.After(time.Minute):
		t.Fatal("the file is not read after a minute")
	}
}
