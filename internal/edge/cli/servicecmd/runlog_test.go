package servicecmd

import (
	"testing"

	skepclient "github.com/skep-dev/skep/client"
)

func TestDamageOfLogsIsNoticed(t *testing.T) {
	for _, c := range []struct{ stream, line, position, want string }{
		{"stdout", "text", "a.2", ""},
		{"stdout", "PGDMP\ufffd", "a.2", "holds only text"},
		{"stderr", "caf\ufffd", "a.2", ""},
		{"stdout", "text", "b.1", "was rotated"},
	} {
		log := &taskLog{position: "a.1"}
		if log.noteDamage(skepclient.LogLine{Stream: c.stream, Line: c.line, Position: c.position}); log.damage != c.want {
			t.Errorf("%+v: got %q", c, log.damage)
		}
	}
}
