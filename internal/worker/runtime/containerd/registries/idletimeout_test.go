package registries

import (
	"errors"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

// slowBody is a registry that sends a byte at intervals, and then stalls.
type slowBody struct {
	pause time.Duration
	bytes int
	done  <-chan struct{}
}

func (s *slowBody) Read(p []byte) (int, error) {
	if s.bytes == 0 {
		<-s.done
		return 0, errors.New("request cancelled")
	}
	time.Sleep(s.pause)
	s.bytes--
	return copy(p, "x"), nil
}

// A layer may take hours as long as data arrives, and is requested again when it stalls.
func TestSlowDownloadDoesNotTimeOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transport := listening(roundTripper(func(r *http.Request) (*http.Response, error) {
			return &http.Response{
				StatusCode: http.StatusOK, Body: io.NopCloser(&slowBody{pause: silence - time.Second, bytes: 100, done: r.Context().Done()}),
			}, nil
		}))
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://registry.invalid/v2/", http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := transport.RoundTrip(req)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * silence) // the client is not reading yet, which is not the registry's fault
		began := time.Now()
		n, err := io.Copy(io.Discard, resp.Body)
		if took := time.Since(began); n != 100 || !errors.Is(err, io.ErrUnexpectedEOF) || took != 100*(silence-time.Second)+silence {
			t.Errorf("%d bytes in %v, then %v", n, took, err)
		}
		if err := resp.Body.Close(); err != nil {
			t.Error(err)
		}
	})
}
