package server

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"sync/atomic"

	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
)

// apiCerts are the certificates of the API's tcp hosts. They are read again on a reload,
// for connections made from then on.
type apiCerts struct {
	cfg     *Config
	users   *userServer
	current atomic.Pointer[tls.Config] // nil while no tcp host is served
}

// reload reads the files again if they are in use.
func (a *apiCerts) reload(files TLSFiles) error {
	if a.current.Load() == nil {
		return nil
	}
	return a.read(files)
}

// read loads the certificate files. Without a client CA, any client gets root access, so a CA is
// required unless the configuration explicitly allows any client.
func (a *apiCerts) read(files TLSFiles) error {
	cfg := a.cfg
	switch {
	case files.Cert == "" || files.Key == "":
		return model.Errorf(model.Invalid,
			"tcp hosts need --tlscert, --tlskey and --tlscacert: anyone who can reach the API has root access to this machine")
	case files.CACert == "" && !cfg.AnyClient:
		return model.Errorf(model.Invalid, "tcp hosts need --tlscacert, or --tlsverify=false to accept clients without a certificate: "+
			"anyone who can reach the API has root access to this machine")
	}
	pair, err := readKeyPair(files.Cert, files.Key)
	if err != nil {
		return fmt.Errorf("read certificate of the API: %w", err)
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{pair}, NextProtos: apiProtocols()}
	if cfg.AnyClient {
		a.current.Store(config)
		return nil
	}
	ca, err := os.ReadFile(files.CACert)
	if err != nil {
		return fmt.Errorf("read CA of the API's clients: %w", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(pki.NormalizePEM(ca)) {
		return model.Errorf(model.Invalid, "%s contains no certificate", files.CACert)
	}
	config.ClientCAs, config.ClientAuth = pool, tls.RequireAndVerifyClientCert
	a.current.Store(config)
	return nil
}

// readKeyPair reads a certificate and its key from user-supplied files.
func readKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := os.ReadFile(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := os.ReadFile(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	pair, err := tls.X509KeyPair(pki.NormalizePEM(cert), pki.NormalizePEM(key))
	if err != nil {
		return pair, fmt.Errorf("%s and %s: %w", certFile, keyFile, err)
	}
	return pair, nil
}

// server returns a configuration that follows the current one.
func (a *apiCerts) server() *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS12,
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return a.users.admit(a.current.Load()), nil },
	}
}

// trustIn returns the PEM certificates with which clients verify the tcp hosts: the client CA if it also
// issued the server certificate, as in Docker's manual, else the last certificate in the server's file.
func trustIn(files TLSFiles) ([]byte, error) {
	data, err := os.ReadFile(files.Cert)
	if err != nil {
		return nil, err
	}
	chain, err := pki.ParseCerts(pki.NormalizePEM(data))
	if err != nil {
		return nil, err
	}
	if ca, err := os.ReadFile(files.CACert); err == nil {
		pool, between := x509.NewCertPool(), x509.NewCertPool()
		pool.AppendCertsFromPEM(pki.NormalizePEM(ca))
		for _, c := range chain[1:] {
			between.AddCert(c)
		}
		if _, err := chain[0].Verify(x509.VerifyOptions{Roots: pool, Intermediates: between}); err == nil {
			return pki.NormalizePEM(ca), nil
		}
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: chain[len(chain)-1].Raw}), nil
}
