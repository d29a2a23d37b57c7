// Command dns-job publishes the records of DNS-01 challenges at Cloudflare, Route 53 or Hetzner, through libdns. It is a
// job for `skep https enable --dns-job`.
//
// Usage: dns-job PROVIDER ZONE…
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/libdns/cloudflare"
	"github.com/libdns/hetzner/v2"
	"github.com/libdns/libdns"
	"github.com/libdns/route53"
)

const (
	tokenFile = "/run/secrets/dns-token"
	// timeout is below the five minutes that Skep waits.
	timeout = 4 * time.Minute
)

type provider interface {
	libdns.RecordGetter
	libdns.RecordAppender
	libdns.RecordDeleter
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	token, err := os.ReadFile(tokenFile)
	if err == nil {
		err = run(ctx, os.Args[1:], string(token), os.Getenv)
	}
	if cancel(); err != nil {
		fmt.Fprintln(os.Stderr, "dns-job:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, token string, getenv func(string) string) error {
	action, name := getenv("SKEP_DNS_ACTION"), strings.ToLower(getenv("SKEP_DNS_RECORD"))
	switch {
	case len(args) < 2:
		return errors.New("usage: dns-job cloudflare|route53|hetzner ZONE…")
	case action != "present" && action != "cleanup":
		return errors.New("SKEP_DNS_ACTION is not set: give the service 0 replicas, and name it in `skep https enable --dns-job`")
	}
	p, err := newProvider(args[0], strings.TrimSpace(strings.TrimPrefix(token, "\ufeff")))
	if err != nil {
		return err
	}
	zone := zoneOf(name, args[1:])
	if zone == "" {
		return fmt.Errorf("%s is in none of the zones %s: add its zone to the service's arguments", name, strings.Join(args[1:], ", "))
	}
	record := libdns.TXT{Name: libdns.RelativeName(name, zone), Text: getenv("SKEP_DNS_VALUE"), TTL: time.Minute}
	if err := ensure(ctx, p, zone, record, action == "present"); err != nil {
		return fmt.Errorf("%s %s at %s: %w", action, name, args[0], err)
	}
	return nil
}

func newProvider(name, token string) (provider, error) {
	id, key, _ := strings.Cut(token, ":")
	switch {
	case token == "":
		return nil, errors.New("the secret dns-token is empty")
	case name == "cloudflare":
		return &cloudflare.Provider{APIToken: token}, nil
	case name == "hetzner":
		return hetzner.New(token), nil
	case name != "route53":
		return nil, fmt.Errorf("the provider %q is unknown: use cloudflare, route53 or hetzner", name)
	case id == "" || key == "":
		return nil, errors.New("for route53, the secret dns-token must be ACCESS-KEY-ID:SECRET-ACCESS-KEY")
	default:
		return &route53.Provider{
			AccessKeyId: id, SecretAccessKey: key, Region: "us-east-1",
			WaitForRoute53Sync: true, SkipRoute53SyncOnDelete: true, Route53MaxWait: timeout,
		}, nil
	}
}

// zoneOf returns the longest of the zones that contains a name, with a final dot, or "".
func zoneOf(name string, zones []string) (longest string) {
	for _, zone := range zones {
		zone = strings.ToLower(strings.TrimSuffix(zone, ".")) + "."
		if strings.HasSuffix("."+name, "."+zone) && len(zone) > len(longest) {
			longest = zone
		}
	}
	return longest
}

// ensure adds or removes one value of a record. It reads first, because Skep may repeat a change and providers refuse a
// duplicate. It reads again afterwards, because not all of their libraries report every failure.
func ensure(ctx context.Context, p provider, zone string, record libdns.TXT, wanted bool) error {
	change := p.DeleteRecords
	if wanted {
		change = p.AppendRecords
	}
	for changed := false; ; changed = true {
		records, err := p.GetRecords(ctx, zone)
		if err != nil {
			return err
		}
		exists := slices.ContainsFunc(records, func(r libdns.Record) bool {
			rr := r.RR()
			return rr.Type == "TXT" && strings.EqualFold(rr.Name, record.Name) && rr.Data == record.Text
		})
		switch {
		case exists == wanted:
			return nil
		case changed:
			return errors.New("the provider has accepted the change, but does not show it")
		}
		if _, err := change(ctx, zone, []libdns.Record{record}); err != nil {
			return err
		}
	}
}
