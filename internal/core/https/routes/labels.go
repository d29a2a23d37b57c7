package routes

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/hostname"
	"github.com/skep-dev/skep/internal/core/model/routespec"
)

// The labels of a service that configure the router.
const (
	Label            = hostname.RoutesLabel
	RedirectLabel    = hostname.RedirectsLabel
	BackendLabel     = "skep.https.backend"
	StripLabel       = "skep.https.strip"
	AllowLabel       = "skep.https.allow"
	UsersLabel       = routespec.RouteUsersLabel
	CertificateLabel = "skep.https.certificate"
	TimeoutLabel     = "skep.https.timeout"
	AllowPathsLabel  = "skep.https.allow.paths"
	UsersPathsLabel  = "skep.https.users.paths"
	ForwardLabel     = "skep.https.users.forward"
	PreflightLabel   = "skep.https.users.preflight"
	OnErrorsLabel    = "skep.https.on-errors"

	AuthLabel           = routespec.RouteAuthLabel
	AuthHeadersLabel    = routespec.RouteAuthHeadersLabel
	AuthPathsLabel      = routespec.RouteAuthPathsLabel
	AuthServerLabel     = "skep.https.auth-server"
	SessionCookiesLabel = "skep.https.auth-server.cookies"
	CompressLabel       = "skep.https.compress"
	StickyLabel         = "skep.https.sticky"
	RateLimitLabel      = "skep.https.rate-limit"
	RateLimitPathsLabel = "skep.https.rate-limit.paths"
	DownloadPauseLabel  = "skep.https.download-pause"
	// HeaderLabelPrefix is followed by the name of a response header.
	HeaderLabelPrefix = "skep.https.header."
)

// The values of OnErrorsLabel, which say what follows if a route mostly responds with 5xx.
const (
	// FailOnErrors reports it, and fails a rollout that has caused it.
	FailOnErrors = "fail"
	ReportErrors = "report"
	IgnoreErrors = "ignore"
)

// Limits on labels, which are sent to every routing node.
const (
	maxEntries   = 100
	maxPathBytes = 256
)

// Spec is what the labels of a service ask of the router. The zero value is that of a service without routes.
type Spec struct {
	Routes []*skepv1.Route
	// Redirects are hosts that are redirected to the host of the first route.
	Redirects []string
	Backend   skepv1.RoutedService_Backend
	Strip     bool
	// Allow lists the allowed clients; empty for all.
	Allow []netip.Prefix
	// Users and Certificate are the names of secrets, as written.
	Users, Certificate string
	// AllowPaths and UsersPaths limit Allow and Users to some paths, unless they are empty.
	AllowPaths, UsersPaths []string
	// HidePassword keeps the passwords of Users from tasks, and PassPreflight admits CORS preflights without one.
	HidePassword, PassPreflight bool
	// Timeout limits the wait for the headers of a response; zero for no limit.
	Timeout time.Duration

	Auth Auth
	// AuthServer lets other services name the routes in their Auth.
	AuthServer bool
	// SessionCookies begin the names of that server's cookies, which routers keep from other services.
	SessionCookies []string
	// Headers are set in responses, by name in lower case. An empty value removes the header.
	Headers          map[string]string
	Compress, Sticky bool
	RateLimit        RateLimit
	// DownloadPause is how long a client may pause a download; zero for the router's default.
	DownloadPause time.Duration
}

// option is one label and the function that reads its value.
type option struct {
	key  string
	read func(s *Spec, value string) error
}

var options = optionReaders() //nolint:gochecknoglobals // constant, and too slow to build for each service

func optionReaders() []option {
	return []option{
		{Label, readRoutes},
		{RedirectLabel, readRedirects},
		{BackendLabel, readBackend},
		{StripLabel, func(s *Spec, value string) error { return readBool(&s.Strip, value, "true") }},
		{AllowLabel, readAllow},
		{UsersLabel, func(s *Spec, value string) error { return readSecretName(&s.Users, value) }},
		{CertificateLabel, func(s *Spec, value string) error { return readSecretName(&s.Certificate, value) }},
		{TimeoutLabel, readTimeout},
		{AllowPathsLabel, func(s *Spec, value string) error { return readPaths(&s.AllowPaths, value) }},
		{UsersPathsLabel, func(s *Spec, value string) error { return readPaths(&s.UsersPaths, value) }},
		{ForwardLabel, func(s *Spec, value string) error { return readBool(&s.HidePassword, value, "false") }},
		{PreflightLabel, func(s *Spec, value string) error { return readBool(&s.PassPreflight, value, "true") }},
		{OnErrorsLabel, func(_ *Spec, value string) error { return CheckOnErrors(value) }},
		{AuthLabel, readAuth},
		{AuthHeadersLabel, readAuthHeaders},
		{AuthPathsLabel, func(s *Spec, value string) error { return readPaths(&s.Auth.Paths, value) }},
		{AuthServerLabel, func(s *Spec, value string) error { return readBool(&s.AuthServer, value, "true") }},
		{SessionCookiesLabel, readSessionCookies},
		{CompressLabel, func(s *Spec, value string) error { return readBool(&s.Compress, value, "true") }},
		{StickyLabel, func(s *Spec, value string) error { return readBool(&s.Sticky, value, "true") }},
		{RateLimitLabel, readRateLimit},
		{RateLimitPathsLabel, func(s *Spec, value string) error { return readPaths(&s.RateLimit.Paths, value) }},
		{DownloadPauseLabel, readDownloadPause},
	}
}

// isOption reports whether a key is that of a label for the router.
func isOption(key string) bool {
	return strings.HasPrefix(key, HeaderLabelPrefix) || slices.ContainsFunc(options, func(o option) bool { return o.key == key })
}

// CheckLabel returns an error if the value of one label is invalid, whatever the other labels say.
func CheckLabel(key, value string) error {
	_, err := read(map[string]string{key: value}, []string{key})
	return err
}

// Parse reads the labels of a service. After an error, the Spec has no routes, so that a guard that cannot be read never
// leaves a service open.
func Parse(labels map[string]string) (Spec, error) {
	keys := keysWithPrefix(labels, Label)
	s, err := read(labels, keys)
	if err != nil {
		return Spec{}, err
	}
	keys = slices.DeleteFunc(keys, func(key string) bool { return !strings.HasPrefix(key, Label+".") })
	for _, key := range keys {
		if !isOption(key) { // it may be a misspelled guard
			return Spec{}, fmt.Errorf("label %.80s is unknown: the options are %s; the port belongs in the label %s, as in HOST=8080",
				key, optionNames(), Label)
		}
	}
	for _, key := range keys {
		switch {
		case len(s.Routes) == 0:
			return Spec{}, fmt.Errorf("label %s has no effect without the label %s: add %[2]s=HOST, or remove it", key, Label)
		case labels[parent(key)] == "":
			return Spec{}, fmt.Errorf("label %s has no effect without the label %s: add that, or remove it", key, parent(key))
		}
	}
	if err := s.checkAuth(); err != nil {
		return Spec{}, err
	}
	for _, host := range s.Redirects {
		switch {
		case Wildcard(s.Routes[0].GetHost()):
			return Spec{}, fmt.Errorf("label %s: cannot redirect to the wildcard %s: begin the label %s with a full host name",
				RedirectLabel, s.Routes[0].GetHost(), Label)
		case slices.ContainsFunc(s.Routes, func(r *skepv1.Route) bool { return r.GetHost() == host }):
			return Spec{}, fmt.Errorf("label %s: %s is also in the label %s: remove it from one of them", RedirectLabel, host, Label)
		}
	}
	return s, nil
}

// parent returns the label of which another is an option.
func parent(key string) string {
	if strings.HasPrefix(key, HeaderLabelPrefix) {
		return Label
	}
	return key[:strings.LastIndexByte(key, '.')]
}

// keysWithPrefix returns the keys that begin with a prefix, sorted.
func keysWithPrefix(labels map[string]string, prefix string) (keys []string) {
	for key := range labels {
		if strings.HasPrefix(key, prefix) {
			keys = append(keys, key)
		}
	}
	return sorted(keys)
}

func optionNames() string {
	names := []string{"header.NAME"}
	for _, o := range options[1:] {
		names = append(names, strings.TrimPrefix(o.key, Label+"."))
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// read reads the labels with some keys, which are sorted.
func read(labels map[string]string, keys []string) (Spec, error) {
	var s Spec
	for _, o := range options {
		if !slices.Contains(keys, o.key) {
			continue
		}
		if err := o.read(&s, strings.TrimSpace(labels[o.key])); err != nil {
			return Spec{}, fmt.Errorf("label %s: %w", o.key, err)
		}
	}
	for _, key := range keys {
		name, isHeader := strings.CutPrefix(key, HeaderLabelPrefix)
		if !isHeader {
			continue
		}
		if err := readHeader(&s, name, strings.TrimSpace(labels[key])); err != nil {
			return Spec{}, fmt.Errorf("label %.100s: %w", key, err)
		}
	}
	return s, nil
}

// Hosts returns the hosts of the routes and redirects, sorted and without duplicates.
func (s Spec) Hosts() []string {
	hosts := slices.Clone(s.Redirects)
	for _, r := range s.Routes {
		hosts = append(hosts, r.GetHost())
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// NeedsPort reports whether a route names no port.
func (s Spec) NeedsPort() bool {
	return slices.ContainsFunc(s.Routes, func(r *skepv1.Route) bool { return r.GetPort() == 0 })
}

// entries splits a list at commas and white space.
func entries(value, example string) ([]string, error) {
	list := strings.FieldsFunc(value, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
	switch {
	case len(list) == 0:
		return nil, fmt.Errorf("it is empty: give a value such as %s, or remove the label", example)
	case len(list) > maxEntries:
		return nil, fmt.Errorf("it has %d entries; the limit is %d", len(list), maxEntries)
	}
	return list, nil
}

func readRoutes(s *Spec, value string) error {
	list, err := entries(value, "shop.example.com")
	if err != nil {
		return err
	}
	for _, entry := range list {
		r, err := parseRoute(entry)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(s.Routes, func(o *skepv1.Route) bool { return Address(o) == Address(r) }) {
			return fmt.Errorf("%s is listed twice", Address(r))
		}
		s.Routes = append(s.Routes, r)
	}
	return nil
}

// Address returns the host and path of a route, as in shop.example.com/api.
func Address(r *skepv1.Route) string { return r.GetHost() + r.GetPath() }

// parseRoute reads HOST[/PATH][=PORT]. A leading https:// is accepted, since users paste URLs.
func parseRoute(entry string) (*skepv1.Route, error) {
	if strings.HasPrefix(entry, "http://") {
		return nil, fmt.Errorf("%.80s: routes are always served over HTTPS: write HOST[/PATH][=PORT]", entry)
	}
	address, portText, hasPort := strings.Cut(strings.TrimPrefix(entry, "https://"), "=")
	name, path, _ := strings.Cut(address, "/")
	if host, port, ok := strings.Cut(name, ":"); ok && port != "" && strings.Trim(port, "0123456789") == "" && host != "" {
		return nil, fmt.Errorf("%.80s: the port of the tasks follows an equals sign, as in %.80s=%.5s", entry, host, port)
	}
	r := new(skepv1.Route)
	var err error
	r.Host, err = hostname.Parse(name)
	if err != nil {
		return nil, err
	}
	r.Path, err = parsePath(path)
	if err != nil {
		return nil, fmt.Errorf("%.80s: %w", entry, err)
	}
	if hasPort {
		port, err := strconv.ParseUint(portText, 10, 16)
		if err != nil || port == 0 {
			return nil, fmt.Errorf("%.80s: the port must be a number from 1 to 65535", entry)
		}
		r.Port = uint32(port)
	}
	return r, nil
}

// parsePath reads a path without its first slash.
func parsePath(text string) (string, error) {
	text = strings.TrimSuffix(text, "/")
	if text == "" {
		return "", nil
	}
	if len(text) >= maxPathBytes {
		return "", fmt.Errorf("the path is longer than %d bytes", maxPathBytes)
	}
	for segment := range strings.SplitSeq(text, "/") {
		if segment == "" || segment == "." || segment == ".." {
			return "", errors.New("a path cannot have empty segments or dot segments")
		}
		if strings.ContainsFunc(segment, func(r rune) bool {
			return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("-._~@+:", r)
		}) {
			return "", errors.New("a path is a plain prefix, such as /api, made of letters, digits and - . _ ~ @ + : only")
		}
	}
	return "/" + text, nil
}

func readRedirects(s *Spec, value string) error {
	list, err := entries(value, "www.example.com")
	if err != nil {
		return err
	}
	for _, entry := range list {
		host, err := hostname.Parse(entry)
		if err != nil {
			return err
		}
		if !slices.Contains(s.Redirects, host) {
			s.Redirects = append(s.Redirects, host)
		}
	}
	return nil
}

func readBackend(s *Spec, value string) error {
	backend, ok := skepv1.RoutedService_Backend_value["BACKEND_"+strings.ToUpper(value)]
	if !ok {
		return fmt.Errorf("%.40q must be http, h2c (for gRPC) or https", value)
	}
	s.Backend = skepv1.RoutedService_Backend(backend)
	return nil
}

// readBool sets a field if a value that must be true or false is the one that enables it.
func readBool(field *bool, value, enables string) error {
	if value != "true" && value != "false" {
		return fmt.Errorf("%.40q must be true or false", value)
	}
	*field = value == enables
	return nil
}

// CheckOnErrors validates a value of OnErrorsLabel.
func CheckOnErrors(value string) error {
	if !slices.Contains([]string{FailOnErrors, ReportErrors, IgnoreErrors}, value) {
		return fmt.Errorf("%.40q must be fail, report or ignore", value)
	}
	return nil
}

func readPaths(paths *[]string, value string) error {
	list, err := entries(value, "/admin")
	if err != nil {
		return err
	}
	for _, entry := range list {
		text, absolute := strings.CutPrefix(entry, "/")
		if !absolute {
			return fmt.Errorf("%.80s: a path begins with a slash, as in /admin", entry)
		}
		if _, err := parsePath(text); err != nil {
			return fmt.Errorf("%.80s: %w", entry, err)
		}
		*paths = append(*paths, entry)
	}
	return nil
}

func readAllow(s *Spec, value string) error {
	list, err := entries(value, "192.0.2.0/24")
	if err != nil {
		return err
	}
	for _, entry := range list {
		p, err := ParseRange(entry)
		if err != nil {
			return err
		}
		s.Allow = append(s.Allow, p)
	}
	return nil
}

// ParseRange reads an IP address, or a range in CIDR form.
func ParseRange(text string) (netip.Prefix, error) {
	if a, err := netip.ParseAddr(text); err == nil && a.Zone() == "" {
		return netip.PrefixFrom(a.Unmap(), a.Unmap().BitLen()), nil
	}
	p, err := netip.ParsePrefix(text)
	if err != nil || p.Addr().Is4In6() {
		return p, fmt.Errorf("%.60q is not an IP address or a range such as 192.0.2.0/24", text)
	}
	return p.Masked(), nil
}

func readSecretName(name *string, value string) error {
	// The value is not quoted in the error: it may be a password or a key that was pasted by mistake.
	if value == "" || len(value) > 64 || strings.ContainsAny(value, ":,/ \t\n") {
		return errors.New("its value must be the name of one secret")
	}
	*name = value
	return nil
}

func readTimeout(s *Spec, value string) error {
	d, err := time.ParseDuration(value)
	if err != nil || d <= 0 {
		return fmt.Errorf("%.40q must be a time such as 30s or 5m", value)
	}
	s.Timeout = d
	return nil
}
