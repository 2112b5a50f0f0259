package transport

import (
	"cmp"
	"net"
	"net/url"
	"regexp"
	"strconv"
)

// An Endpoint is one entry of the program's list of nodes. Address is host:port.
type Endpoint struct {
	Host, Address string
	TLS           bool
}

var endpointForm = regexp.MustCompile(`^(?:(https?)://)?([^\s/?#@]+)/?$`)

// ParseEndpoint takes host:port, or a URL with http or https and no path. It returns false for any
// other text.
func ParseEndpoint(text string) (Endpoint, bool) {
	parts := endpointForm.FindStringSubmatch(text)
	if parts == nil {
		return Endpoint{}, false
	}
	parsed, err := url.Parse("//" + parts[2])
	if err != nil {
		return Endpoint{}, false
	}
	host, port := parsed.Hostname(), cmp.Or(parsed.Port(), map[string]string{"http": "80", "https": "443"}[parts[1]])
	number, err := strconv.ParseUint(port, 10, 16)
	return Endpoint{host, net.JoinHostPort(host, port), parts[1] == "https"}, host != "" && err == nil && number != 0
}

func (e Endpoint) keepsSecrets() bool {
	return e.TLS || e.Host == "localhost" || net.ParseIP(e.Host).IsLoopback()
}
