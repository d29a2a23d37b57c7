package accesscmd

import (
	"bytes"
	"context"
	"errors"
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

func TestCodeOfPublicClient(t *testing.T) {
	const unknown = `unknown field "code"`
	for _, c := range []struct {
		status        int
		message, want string
		redeemErr     error
	}{
		{http.StatusOK, "", "by code", nil},
		{http.StatusBadRequest, unknown, "by token", nil},
		{http.StatusServiceUnavailable, "cannot redeem", "by token", nil},
		{http.StatusForbidden, "an older leader sees no token", "by token", nil},
		{http.StatusForbidden, "lacks the claim", "lacks the claim", errors.New("used")},
		{http.StatusBadRequest, unknown, "needs a secret", errors.New("needs a secret")},
	} {
		server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch body, _ := io.ReadAll(r.Body); {
			case bytes.Contains(body, []byte(`"token"`)) && bytes.Contains(body, []byte(`"devs"`)):
				io.WriteString(w, `{"user": "by token"}`)
			case c.status == http.StatusOK:
				io.WriteString(w, `{"user": "by code"}`)
			default:
				w.WriteHeader(c.status)
				fmt.Fprintf(w, `{"message": %q}`, c.message)
			}
		}))
		file := &loginfile.File{Manager: server.Listener.Addr().String(), Authority: server.Certificate()}
		req := &skepv1.SignInRequest{User: "devs", Code: &skepv1.AuthorizationCode{Code: "c"}}
		redeem := func(context.Context) (*skepv1.SignInRequest, error) {
			return &skepv1.SignInRequest{Token: "t"}, c.redeemErr
		}
		answer, err := exchangePublicCode(t.Context(), new(cmdutil.App), file, req, redeem, time.Minute)
		if !strings.Contains(fmt.Sprint(answer.GetUser(), err), c.want) {
			t.Errorf("%+v: got %v, %v", c, answer, err)
		}
		server.Close()
	}
}

func TestReadClientSecret(t *testing.T) {
	for _, text := range []string{"s3", "s3\n", "\ufeffs3\r\n", "\xff\xfes\x003\x00\r\x00\n\x00"} {
		if got, err := readClientSecret(&cmdutil.App{Env: cmdutil.Env{In: strings.NewReader(text)}}, "-"); got != "s3" {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
	}
}
