package hasys

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"

	"gopkg.in/yaml.v3"
)

// Context holds the server addresses of a cluster and the client's credentials.
type Context struct {
	Cluster string
	Servers []string // IP:PORT or [IPv6]:PORT. The first server is tried first.
	TLS     *tls.Config
}

// LoadContext reads the client.yaml that 'hasys init' wrote. The path names the file or its directory. If the path is
// empty, $HASYS_CONTEXT is used.
func LoadContext(path string) (*Context, error) {
	if path == "" {
		path = os.Getenv("HASYS_CONTEXT")
	}
	if path == "" {
		return nil, newError("no cluster specified: set HASYS_CONTEXT to its client.yaml", Refused)
	}
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		path = filepath.Join(path, "client.yaml")
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, newError(fmt.Sprintf("%v: specify the client.yaml that 'hasys init' created", err), Refused)
	}
	var config struct {
		Cluster string
		Servers []string
		TLS     struct{ CA, Certificate, Key string }
	}
	config.TLS.CA, config.TLS.Certificate, config.TLS.Key = "ca.crt", "client.crt", "client.key"
	if err := yaml.Unmarshal(text, &config); err != nil {
		return nil, newError(fmt.Sprintf("%s: %v: specify the client.yaml that 'hasys init' created", path, err), Refused)
	}
	if len(config.Servers) == 0 {
		return nil, newError(path+": servers: expected a list of IP:PORT", Refused)
	}
	resolve := func(name string) string {
		if filepath.IsAbs(name) {
			return name
		}
		return filepath.Join(filepath.Dir(path), name)
	}
	keyPair, err := tls.LoadX509KeyPair(resolve(config.TLS.Certificate), resolve(config.TLS.Key))
	if err != nil {
		return nil, newError(fmt.Sprintf("%s: tls: %v", path, err), Refused)
	}
	ca, err := os.ReadFile(resolve(config.TLS.CA))
	if err != nil {
		return nil, newError(fmt.Sprintf("%s: tls.ca: %v", path, err), Refused)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(ca) {
		return nil, newError(fmt.Sprintf("%s: tls.ca: %s is not a PEM file", path, resolve(config.TLS.CA)), Refused)
	}
	tlsConfig := &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{keyPair}, MinVersion: tls.VersionTLS12}
	return &Context{config.Cluster, config.Servers, tlsConfig}, nil
}
