package certs

import (
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
)

func TestProxyAdvice(t *testing.T) {
	const url = "https://shop.example.com/.well-known/acme-challenge/a525-526"
	for text, want := range map[string]bool{
		"192.0.2.1: Invalid response from " + url + ": 526":       true,
		"Non-200 status code from HTTP: " + url + " returned 525": true,
		"192.0.2.1: Invalid response from " + url + ": 404":       false,
	} {
		failure := &skepv1.HostCertificate_Failure{Challenges: []*skepv1.HostCertificate_ChallengeError{{Challenge: HTTP01, Text: text}}}
		if got := (View{Record: &skepv1.HostCertificate{Failure: failure}}).proxyAdvice(); (got != "") != want {
			t.Errorf("%s: the advice is %q", text, got)
		}
	}
}
