package certificates

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// propagationTimeout bounds the wait for the authoritative servers. The validation is tried even if they do not confirm
// the record, because the leader may see other servers than the authority does.
const propagationTimeout = 3 * time.Minute

// challengeLabel precedes the host in the name of a record for DNS-01.
const challengeLabel = "_acme-challenge."

// The changes of a record for DNS-01, as a job receives them.
const (
	present = "present"
	cleanup = "cleanup"
)

// publishTXT publishes the response to a DNS-01 challenge, and waits for the authoritative servers.
func (h *host) publishTXT(ctx context.Context, value string) error {
	name, err := h.challengeName(ctx)
	if err != nil {
		return err
	}
	// A host keeps track of one record, so this is the last attempt to remove that of an earlier challenge.
	if earlier := h.view().Record.GetTxt(); earlier != nil && (earlier.GetName() != name || earlier.GetValue() != value) {
		if err := h.removeTXT(ctx, earlier); err != nil {
			return err
		}
	}
	txt := &skepv1.HostCertificate_TXT{Name: name, Value: value}
	if _, err := h.edit(ctx, func(v certs.View) { v.Record.Txt = txt }); err != nil {
		return err
	}
	if err := h.changeTXT(ctx, present, txt); err != nil {
		return &failureError{Outcome: certs.Rejected, Text: fmt.Sprintf("cannot publish the record %s: %v", txt.GetName(), err)}
	}
	wait, cancel := context.WithTimeout(ctx, propagationTimeout)
	defer cancel()
	servers := h.resolver.nameServers(wait, txt.GetName())
	if len(servers) == 0 {
		servers = [][]string{{h.settings.GetDnsServer()}}
	}
	for polls := backoff.New(backoff.Policy{First: 500 * time.Millisecond, Max: 5 * time.Second}); ; {
		servers = slices.DeleteFunc(servers, func(addresses []string) bool {
			return slices.ContainsFunc(addresses, func(server string) bool { return h.serves(wait, server, txt) })
		})
		if len(servers) == 0 {
			return nil
		}
		if polls.Wait(wait) != nil {
			if ctx.Err() == nil {
				h.log.Warn("not all name servers have confirmed the challenge", slog.String("record", txt.GetName()))
			}
			return ctx.Err()
		}
	}
}

// challengeName returns where the record for DNS-01 belongs. A tenant's alias may not lead to another tenant's host,
// because a record at or below a name hides a wildcard DNS record from it.
func (h *host) challengeName(ctx context.Context) (string, error) {
	own := dns.CanonicalName(challengeLabel + strings.TrimPrefix(h.claim.Host, "*."))
	name := h.resolver.canonical(ctx, own)
	if name == own || h.claim.Tenant == "" {
		return name, nil
	}
	zone, _ := h.resolver.zone(ctx, name) // if it is unknown, no host is exempt
	wildcard := routes.WildcardFor(strings.TrimSuffix(strings.TrimPrefix(name, challengeLabel), "."))
	for _, other := range routes.ServedHosts(h.controller.cfg.State.View()) {
		host := dns.Fqdn(other.Host)
		if other.Tenant != h.claim.Tenant && (other.Host == wildcard || host != zone && dns.IsSubDomain(host, name)) {
			return "", &failureError{Outcome: certs.Rejected, Text: fmt.Sprintf(
				"%s is an alias of %s, which is part of a host of another team: point the CNAME record at a name that no route uses", own, name)}
		}
	}
	return name, nil
}

// serves reports whether a server, or the recursive one for "", returns a record.
func (h *host) serves(ctx context.Context, server string, txt *skepv1.HostCertificate_TXT) bool {
	answer, err := h.resolver.at(server).query(ctx, txt.GetName(), dns.TypeTXT)
	return err == nil && slices.ContainsFunc(recordsOf[*dns.TXT](answer.Answer), func(t *dns.TXT) bool {
		return strings.Join(t.Txt, "") == txt.GetValue()
	})
}

// removeTXT makes one attempt to remove a record after its challenge, and stores the result.
func (h *host) removeTXT(ctx context.Context, txt *skepv1.HostCertificate_TXT) error {
	failure := h.changeTXT(ctx, cleanup, txt)
	if err := ctx.Err(); err != nil {
		return err
	}
	if failure != nil {
		h.log.Warn("record of a DNS-01 challenge not removed", slog.String("record", txt.GetName()), slog.Any("error", failure))
	}
	_, err := h.edit(ctx, func(v certs.View) { v.RemovedTXT(failure, h.now()) })
	return err
}

func (h *host) changeTXT(ctx context.Context, action string, txt *skepv1.HostCertificate_TXT) error {
	unlock, err := h.controller.records.Lock(ctx, txt.GetName())
	if err != nil {
		return err
	}
	defer unlock()
	switch {
	case h.settings.GetDnsJob() != "":
		return h.runJob(ctx, action, txt)
	case h.settings.GetDnsServer() != "":
		return h.sendUpdate(ctx, action, txt)
	}
	return errors.New("neither --dns-server nor --dns-job is set")
}

// sendUpdate adds or removes a record by RFC 2136. Other values of the same name stay: a domain and its wildcard share it.
func (h *host) sendUpdate(ctx context.Context, action string, txt *skepv1.HostCertificate_TXT) error {
	server := h.settings.GetDnsServer()
	zone, err := h.resolver.at(server).zone(ctx, txt.GetName())
	if err != nil {
		return err
	}
	if zone == "" {
		return fmt.Errorf("%s has no zone for it: check --dns-server", server)
	}
	m := new(dns.Msg).SetUpdate(zone)
	records := []dns.RR{&dns.TXT{
		Hdr: dns.RR_Header{Name: txt.GetName(), Rrtype: dns.TypeTXT, Class: dns.ClassINET, Ttl: 60}, Txt: []string{txt.GetValue()},
	}}
	if action == present {
		m.Insert(records)
	} else {
		m.Remove(records)
	}
	m.SetTsig(dns.CanonicalName(h.settings.GetTsigName()), dns.Fqdn(h.settings.GetTsigAlgorithm()), 300, h.now().Unix())
	answer, err := h.resolver.exchange(ctx, m, server, base64.StdEncoding.EncodeToString(h.keys.GetTsigSecret()))
	if answer != nil && answer.Rcode != dns.RcodeSuccess { // such an answer may be unsigned, which is an error too
		code := dns.RcodeToString[answer.Rcode]
		if t := answer.IsTsig(); t != nil && t.Error != dns.RcodeSuccess {
			code = dns.RcodeToString[int(t.Error)]
		}
		return fmt.Errorf("%s refuses the update with %s: check --dns-tsig, and that the key may update the zone %s", server, code, zone)
	}
	return err
}
