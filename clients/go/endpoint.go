package brama

import (
	"cmp"
	"net"
	"net/url"
	"regexp"
	"strconv"
)

type endpoint struct {
	host, address string
	tls           bool
}

var endpointForm = regexp.MustCompile(`^(?:(https?)://)?([^\s/?#@]+)/?$`)

func parseEndpoint(text string) (endpoint, bool) {
	parts := endpointForm.FindStringSubmatch(text)
	if parts == nil {
		return endpoint{}, false
	}
	parsed, err := url.Parse("//" + parts[2])
	if err != nil {
		return endpoint{}, false
	}
	host, port := parsed.Hostname(), cmp.Or(parsed.Port(), map[string]string{"http": "80", "https": "443"}[parts[1]])
	number, err := strconv.ParseUint(port, 10, 16)
	return endpoint{host, net.JoinHostPort(host, port), parts[1] == "https"}, host != "" && err == nil && number != 0
}

func (e endpoint) keepsSecrets() bool {
	return e.tls || e.host == "localhost" || net.ParseIP(e.host).IsLoopback()
}
