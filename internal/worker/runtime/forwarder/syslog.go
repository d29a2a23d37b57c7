package forwarder

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// syslog sends lines as RFC 3164 or RFC 5424 have them.
type syslog struct {
	*stream
	facility  int
	format    string
	tag, host string
}

func newSyslog(options map[string]string, tag string, local []string) (*syslog, error) {
	to, err := syslogAddress(options["syslog-address"])
	if err != nil {
		return nil, err
	}
	s := &syslog{stream: &stream{address: to}, format: options["syslog-format"], tag: tag, host: hostname()}
	s.facility, err = facility(options["syslog-facility"])
	if err != nil {
		return nil, err
	}
	if to.tls {
		s.config, err = tlsConfig(options)
		if err != nil {
			return nil, err
		}
	}
	if to == (address{}) {
		for _, path := range local {
			if _, err := os.Stat(path); err == nil {
				s.address = address{network: "unixgram", address: path}
				return s, nil
			}
		}
		return nil, fmt.Errorf("no syslog daemon on this node: %v do not exist; set the log option syslog-address", local)
	}
	return s, nil
}

// tlsConfig reads the files that the options name.
func tlsConfig(options map[string]string) (*tls.Config, error) {
	skip, _ := strconv.ParseBool(options["syslog-tls-skip-verify"])          // checked
	c := &tls.Config{MinVersion: tls.VersionTLS12, InsecureSkipVerify: skip} //nolint:gosec // explicitly requested
	if file := options["syslog-tls-ca-cert"]; file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return nil, fmt.Errorf("read syslog-tls-ca-cert: %w", err)
		}
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("syslog-tls-ca-cert: %s holds no certificate", file)
		}
	}
	if cert, key := options["syslog-tls-cert"], options["syslog-tls-key"]; cert != "" || key != "" {
		pair, err := tls.LoadX509KeyPair(cert, key)
		if err != nil {
			return nil, fmt.Errorf("read syslog-tls-cert and syslog-tls-key: %w", err)
		}
		c.Certificates = []tls.Certificate{pair}
	}
	return c, nil
}

func (s *syslog) send(ctx context.Context, m message) error {
	if len(m.text()) == 0 { // as Docker does
		return nil
	}
	p := s.encode(m)
	switch {
	case s.tls && (s.format == "rfc5424" || s.format == "rfc5424micro"): // RFC 5425
		p = append([]byte(strconv.Itoa(len(p))+" "), p...)
	case s.network == "tcp" || s.network == "unix":
		p = append(p, '\n')
	}
	err := s.write(ctx, p)
	if err != nil && s.network == "unixgram" && errors.Is(err, unix.EPROTOTYPE) { // it is a stream
		s.network = "unix"
		return s.send(ctx, m)
	}
	return err
}

func (s *syslog) encode(m message) []byte {
	severity := 6 // informational
	if m.Stderr {
		severity = 3 // error
	}
	head := fmt.Sprintf("<%d>", s.facility*8+severity)
	pid := os.Getpid()
	switch s.format {
	case "rfc5424", "rfc5424micro":
		layout := time.RFC3339
		if s.format == "rfc5424micro" {
			layout = "2006-01-02T15:04:05.000000Z07:00"
		}
		head += fmt.Sprintf("1 %s %s %s %d %s - ", m.Time.Format(layout), s.host, s.tag, pid, s.tag)
	case "rfc3164":
		head += fmt.Sprintf("%s %s %s[%d]: ", m.Time.Local().Format(time.Stamp), s.host, s.tag, pid)
	default:
		head += fmt.Sprintf("%s %s[%d]: ", m.Time.Local().Format(time.Stamp), s.tag, pid)
	}
	return append([]byte(head), m.text()...)
}
