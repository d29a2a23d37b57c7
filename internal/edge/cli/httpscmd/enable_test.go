package httpscmd

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skep-dev/skep/api/skepv1"
)

func TestEnableSendsOnlyGivenFlags(t *testing.T) {
	for args, want := range map[string]*skepv1.EnableHTTPSRequest{
		"":                                      {},
		"--http-port=80 --proxy-protocol=false": {HttpPort: new(uint32(80)), ProxyProtocol: new(false)},
		"--constraint= --acme= --acme-root=":    {Constraints: new(skepv1.EnableHTTPSRequest_Values), Directory: new(""), Root: []byte{}},
		"--eab=- --trusted-proxy=10.0.0.1,::1": {
			Eab: new("id:key"), TrustedProxies: &skepv1.EnableHTTPSRequest_Values{Values: []string{"10.0.0.1", "::1"}},
		},
	} {
		flags := enableCommand(nil).Flags()
		if err := flags.Parse(strings.Fields(args)); err != nil {
			t.Fatal(err)
		}
		got, err := enableRequest(flags, strings.NewReader("\ufeffid:key\r\n"))
		if diff := cmp.Diff(want, got, protocmp.Transform()); err != nil || diff != "" {
			t.Errorf("%q: %v %s", args, err, diff)
		}
	}
}
