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

func TestCodeOfPublicClient(t *testing.T) {
	for _, c := range []struct {
		status        int
		message, want string
		redeemErr     error
	}{
		{http.StatusOK, "", "by code", nil},
		{http.StatusServiceUnavailable, "cannot redeem", "by token", nil},
		{http.StatusForbidden, "the code is refused", "by token", nil},
		{http.StatusForbidden, "lacks the claim", "lacks the claim", errors.New("used")},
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
