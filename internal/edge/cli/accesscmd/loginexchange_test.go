package accesscmd

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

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

func TestSignInAtOlderManager(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if err := protojson.Unmarshal(bytes.Replace(body, []byte(`"token"`), []byte(`"name"`), 1), new(skepv1.RemoveUserRequest)); err != nil {
			w.WriteHeader(http.StatusBadRequest)
			fmt.Fprintf(w, `{"message": %q}`, err)
			return
		}
		io.WriteString(w, `{"user": "ann"}`)
	}))
	defer server.Close()
	file := &loginfile.File{Manager: server.Listener.Addr().String(), Authority: server.Certificate()}
	answer, err := exchangeToken(t.Context(), new(cmdutil.App), file, &skepv1.SignInRequest{Token: "t", AccessToken: "a"}, time.Minute)
	if answer.GetUser() != "ann" {
		t.Errorf("%v, %v", answer, err)
	}
}

func TestReadClientSecret(t *testing.T) {
	for _, text := range []string{"s3", "s3\n", "\ufeffs3\r\n", "\xff\xfes\x003\x00\r\x00\n\x00"} {
		if got, err := readClientSecret(&cmdutil.App{Env: cmdutil.Env{In: strings.NewReader(text)}}, "-"); got != "s3" {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
	}
}
