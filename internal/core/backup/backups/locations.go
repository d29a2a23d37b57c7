package backups

import (
	"errors"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Backend is the kind of storage at a location.
type Backend string

// The backends. All but Directory begin their locations, followed by a colon.
const (
	Directory Backend = ""
	S3        Backend = "s3"
	REST      Backend = "rest"
	SFTP      Backend = "sftp"
)

// BackendOf returns the backend of a valid location.
func BackendOf(location string) Backend {
	if IsDirectory(location) {
		return Directory
	}
	name, _, _ := strings.Cut(location, ":")
	return Backend(name)
}

// IsDirectory reports whether a location is a directory of the nodes.
func IsDirectory(location string) bool { return strings.HasPrefix(location, "/") }

// RepositoryAt returns the address of the repository with a path. A REST server allows only one level below a user's
// directory, so the path is flattened there.
func RepositoryAt(location, path string) string {
	if BackendOf(location) == REST {
		path = strings.ReplaceAll(path, "/", "-")
	}
	return location + "/" + path
}

var (
	errCredentials = errors.New("the location must not hold credentials: put them into a secret")
	errLocation    = errors.New("the location must be s3:https://HOST/BUCKET[/PREFIX], rest:https://HOST[/PATH], " +
		"sftp:USER@HOST:PATH, sftp://USER@HOST:PORT/PATH, or the absolute path of a directory that the nodes mount")
)

// ParseLocation returns the normal form of a target's location. Its errors do not quote the text.
func ParseLocation(text string) (string, error) {
	if len(text) > 1000 || strings.ContainsFunc(text, func(r rune) bool { return r < ' ' }) {
		return "", errors.New("the location is too long, or has control characters")
	}
	switch backend := BackendOf(text); {
	case IsDirectory(text) && path.Clean(text) != "/":
		return path.Clean(text), nil
	case backend == S3 || backend == REST:
		return httpLocation(backend, strings.TrimPrefix(text, string(backend)+":"))
	case backend == SFTP:
		server, err := ParseSFTP(text)
		if err != nil {
			return "", err
		}
		return server.String(), nil
	default:
		return "", errLocation
	}
}

func httpLocation(backend Backend, address string) (string, error) {
	if !strings.Contains(address, "://") {
		address = "https://" + address
	}
	u, err := url.Parse(address)
	switch {
	case strings.Contains(address, "@"): // also if a slash in the password hides it from url.Parse
		return "", errCredentials
	case err != nil || !slices.Contains([]string{"http", "https"}, u.Scheme) || u.Host == "" || strings.ContainsAny(address, "?#"),
		backend == S3 && strings.Trim(u.Path, "/") == "":
		return "", errLocation
	}
	return string(backend) + ":" + strings.TrimRight(address, "/"), nil
}

// SFTPServer is the location of an SFTP target. No field has a character that ssh or its configuration would interpret.
type SFTPServer struct {
	User string
	// Host is a name or an address, with brackets if it is one of IPv6.
	Host string
	Port int
	// Path is absolute, or relative to the user's home directory.
	Path string
}

const (
	sftpLogin = `(\w[\w.-]*)@([a-zA-Z0-9][\w.-]*|\[[0-9a-fA-F:.]+\])`
	sftpPath  = `([\w./+=-]+)$`
)

var (
	sftpURL      = regexp.MustCompile(`^sftp://` + sftpLogin + `(?::([0-9]{1,5}))?/` + sftpPath)
	sftpShort    = regexp.MustCompile(`^sftp:` + sftpLogin + `():` + sftpPath)
	sftpPassword = regexp.MustCompile(`^sftp:.*:.*@`)
)

// ParseSFTP reads both of restic's forms of an SFTP location.
func ParseSFTP(location string) (SFTPServer, error) {
	match := sftpURL.FindStringSubmatch(location)
	if match == nil {
		match = sftpShort.FindStringSubmatch(location)
	}
	switch {
	case sftpPassword.MatchString(location):
		return SFTPServer{}, errCredentials
	case match == nil:
		return SFTPServer{}, errLocation
	}
	server := SFTPServer{User: match[1], Host: match[2], Port: 22, Path: path.Clean(match[4])}
	if match[3] != "" {
		server.Port, _ = strconv.Atoi(match[3]) // digits
	}
	if server.Port < 1 || server.Port > 65535 || server.Path == "/" {
		return SFTPServer{}, errLocation
	}
	return server, nil
}

// String returns the location as a URL, in which an absolute path begins with two slashes.
func (s SFTPServer) String() string {
	return "sftp://" + s.User + "@" + s.Host + ":" + strconv.Itoa(s.Port) + "/" + s.Path
}
