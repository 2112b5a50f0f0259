package brama

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"os"
	"strings"
)

// credentials are the files and the token of a client, as brama.Config documents them.
type credentials struct{ CA, Cert, Key, Token, TokenFile string }

// check finds at the start what would fail or expose each request.
func (c *credentials) check(nodes []endpoint) error {
	token, err := c.readToken()
	if err != nil {
		return err
	}
	for _, node := range nodes {
		if (token != "" && !node.keepsSecrets()) || (c.Cert != "" && !node.tls) {
			return configError("a token or certificate needs TLS to %s: set BRAMA_CA, or use https://", node.address)
		}
	}
	_, err = c.readTLS()
	return err
}

func (c *credentials) readToken() (string, error) {
	token := c.Token
	if c.TokenFile != "" {
		content, err := os.ReadFile(c.TokenFile)
		if err != nil {
			return "", configError("cannot read the token file: %w", err)
		}
		token = string(content)
	}
	token = strings.TrimSpace(token)
	if strings.ContainsFunc(token, func(r rune) bool { return r < ' ' || r > '~' }) {
		return "", configError("the token must be one line, as `brama token create` prints it")
	}
	return token, nil
}

func (c *credentials) readTLS() (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if c.CA != "" {
		content, err := os.ReadFile(c.CA)
		if err != nil {
			return nil, configError("cannot read the CA: %w", err)
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(content) {
			return nil, configError("%s has no certificate in PEM format", c.CA)
		}
	}
	if c.Cert != "" {
		certificate, err := tls.LoadX509KeyPair(c.Cert, cmp.Or(c.Key, c.Cert))
		if err != nil {
			return nil, configError("cannot use the certificate %s and its key: %w", c.Cert, err)
		}
		config.Certificates = []tls.Certificate{certificate}
	}
	return config, nil
}

func (n *network) handshake(ctx context.Context, socket net.Conn, node node) (net.Conn, error) {
	config, err := n.Credentials.readTLS()
	n.mu.Lock()
	n.lastTLS = cmp.Or(config, n.lastTLS)
	config = n.lastTLS.Clone()
	n.mu.Unlock()
	if config == nil {
		return nil, err
	} else if err != nil {
		n.Log.warn("using the previous certificates", "error", err)
	}
	config.ServerName = node.host
	secured := tls.Client(socket, config)
	return secured, secured.HandshakeContext(ctx)
}

func (n *network) token() string {
	token, err := n.Credentials.readToken()
	if err != nil {
		n.Log.warn("using the previous token", "error", err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lastToken = cmp.Or(token, n.lastToken)
	return n.lastToken
}
