package servicecmd_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

func TestStoredVariableReplacesValueOfEnvFile(t *testing.T) {
	const plain = "name: s\nservices: {db: {image: x, env_file: .env}}\n"
	for name, c := range map[string]struct {
		file, stored string
		createdLevel int
		asks         bool
	}{
		"an old service":      {file: plain, stored: `"PASSWORD": "from-swarm"`, asks: true},
		"a withheld variable": {file: plain + "secrets: {key: {environment: PASSWORD}}", stored: `"PASSWORD": "from-file"`, asks: true},
		"a newer service":     {file: plain, stored: `"PASSWORD": "from-swarm"`, createdLevel: 21},
		"the same value":      {file: plain, stored: `"PASSWORD": "from-file"`},
		"another variable":    {file: plain, stored: `"OTHER": "from-swarm"`},
		"a declared variable": {file: "name: s\nservices: {db: {image: x, env_file: .env, environment: [PASSWORD=a]}}", stored: `"PASSWORD": "b"`},
	} {
		t.Run(name, func(t *testing.T) {
			f, host := fakeswarm.Start(t)
			file := clitest.WriteCompose(t, c.file)
			if err := os.WriteFile(filepath.Join(filepath.Dir(file), ".env"), []byte("PASSWORD=from-file\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			store := func(values string) {
				f.Variables = fmt.Sprintf(`{"stacks": [{"stack": "s", "values": {%s}}],
					"services": [{"stack": "s", "name": "s_db", "created_level": %d}]}`, values, c.createdLevel)
			}
			deploy := []string{"deploy", "--resolve-image=never", file}
			clitest.Must(t, host, deploy...)

			store(c.stored)
			out, err := clitest.Run(t, host, append([]string{"--json"}, deploy...)...)
			if (err != nil) != c.asks || strings.Contains(out, `"variable-replaced"`) != c.asks {
				t.Fatalf("%v\n%s", err, out)
			}
			if !c.asks {
				return
			}
			if !strings.Contains(out, `"needs-consent"`) || strings.Contains(out, "from-") {
				t.Errorf("the result lacks the reason, or shows a value:\n%s", out)
			}
			clitest.Must(t, host, append(deploy, "--accept")...)
			clitest.Must(t, host, deploy...)
			if c.file == plain { // the fake cannot change a secret
				store(`"PASSWORD": "rotated"`)
				clitest.Must(t, host, deploy...)
			}
		})
	}
}
