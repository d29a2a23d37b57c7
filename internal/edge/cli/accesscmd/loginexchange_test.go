package accesscmd

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/loginfile"
)

func TestSignInAtAnotherManager(t *testing.T) {
	handler := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, `{"user": "ann"}`) })
	dead, alive := httptest.NewTLSServer(handler), httptest.NewTLSServer(handler)
	dead.Close()
	defer alive.Close()
	file := &loginfile.File{
		Manager: dead.Listener.Addr().String(), OtherManagers: []string{alive.Listener.Addr().String()}, Authority: alive.Certificate(),
	}
	var stderr strings.Builder
	answer, err := anonymousClient(&cmdutil.App{Env: cmdutil.Env{Err: &stderr}}, file).SignIn(t.Context(), new(skepv1.SignInRequest))
	if answer.GetUser() != "ann" || !strings.Contains(stderr.String(), "switched to the manager at tcp://"+file.OtherManagers[0]) {
		t.Errorf("%v, %v\n%s", answer, err, &stderr)
	}
}
