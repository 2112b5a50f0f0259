package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"os"
	"strings"

	"brama.example/brama.git/clients/go/internal/base"
)

// Credentials are the files and the token of a client, as brama.Config documents them.
type Credentials struct{ CA, Cert, Key, Token, TokenFile string }

// Check finds at the start what would fail or expose each request.
func (c *Credentials) Check(nodes []Endpoint) error {
	token, err := c.readToken()
	if err != nil {
		return err
	}
	for _, node := range nodes {
		if (token != "" && !node.keepsSecrets()) || (c.Cert != "" && !node.TLS) {
			return base.ConfigError("a token or certificate needs TLS to %s: set BRAMA_CA, or use https://", node.Address)
		}
	}
	_, err = c.readTLS()
	return err
}

func (c *Credentials) readToken() (string, error) {
	token := c.Token
	if c.TokenFile != "" {
		content, err := os.ReadFile(c.TokenFile)
		if err != nil {
			return "", base.ConfigError("cannot read the token file: %w", err)
		}
		token = string(content)
	}
	token = strings.TrimSpace(token)
	if strings.ContainsFunc(token, func(r rune) bool { return r < ' ' || r > '~' }) {
		return "", base.ConfigError("the token must be one line, as `brama token create` prints it")
	}
	return token, nil
}

func (c *Credentials) readTLS() (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if c.CA != "" {
		content, err := os.ReadFile(c.CA)
		if err != nil {
			return nil, base.ConfigError("cannot read the CA: %w", err)
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(content) {
			return nil, base.ConfigError("%s has no certificate in PEM format", c.CA)
		}
	}
	if c.Cert != "" {
		certificate, err := tls.LoadX509KeyPair(c.Cert, cmp.Or(c.Key, c.Cert))
		if err != nil {
			return nil, base.ConfigError("cannot use the certificate %s and its key: %w", c.Cert, err)
		}
		config.Certificates = []tls.Certificate{certificate}
	}
	return config, nil
}

func (n *HTTP) handshake(ctx context.Context, socket net.Conn, node Node) (net.Conn, error) {
	config, err := n.Credentials.readTLS()
	n.mu.Lock()
	n.lastTLS = cmp.Or(config, n.lastTLS)
	config = n.lastTLS.Clone()
	n.mu.Unlock()
	if config == nil {
		return nil, err
	} else if err != nil {
		n.Log.Warn("using the previous certificates", "error", err)
	}
	config.ServerName = node.Host
	secured := tls.Client(socket, config)
	return secured, secured.HandshakeContext(ctx)
}

func (n *HTTP) token() string {
	token, err := n.Credentials.readToken()
	if err != nil {
		n.Log.Warn("using the previous token", "error", err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lastToken = cmp.Or(token, n.lastToken)
	return n.lastToken
}
