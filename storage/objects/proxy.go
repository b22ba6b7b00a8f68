package objects

import (
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"
)

// environmentProxy is a variable so that tests can replace it. Go reads the proxy settings only once, and never proxies
// loopback.
var environmentProxy = http.ProxyFromEnvironment

// proxyFor follows HTTP_PROXY, HTTPS_PROXY and NO_PROXY, except for requests to a cloud's metadata server. A proxy cannot reach
// this machine's metadata server. It would reach the metadata server of its own machine, and return that machine's credentials.
func proxyFor(request *http.Request) (*url.URL, error) {
	if isMetadataServer(request.URL) {
		return nil, nil
	}
	return environmentProxy(request)
}

var (
	metadataNames = []string{"metadata", "metadata.google.internal"}
	// The IPv6 addresses of the metadata servers of AWS and Google. The IPv4 addresses need no list, because they are link-local.
	metadataNetworks = []netip.Prefix{netip.MustParsePrefix("fd00:ec2::/32"), netip.MustParsePrefix("fd20:ce::254/128")}
	// The clouds' libraries take the address of the metadata server from these variables, as a URL or as HOST:PORT.
	metadataVariables = []string{
		"GCE_METADATA_HOST", "AWS_EC2_METADATA_SERVICE_ENDPOINT", "AWS_CONTAINER_CREDENTIALS_FULL_URI",
		"IDENTITY_ENDPOINT", "MSI_ENDPOINT", "IMDS_ENDPOINT", "AZURE_POD_IDENTITY_AUTHORITY_HOST",
	}
)

func isMetadataServer(address *url.URL) bool {
	host := strings.TrimSuffix(strings.ToLower(address.Hostname()), ".")
	ip, _ := netip.ParseAddr(host) // a host name gives the zero address, which is in no network
	inNetwork := func(network netip.Prefix) bool { return network.Contains(ip) }
	if ip.IsLinkLocalUnicast() || slices.ContainsFunc(metadataNetworks, inNetwork) || slices.Contains(metadataNames, host) {
		return true
	}
	return slices.ContainsFunc(metadataVariables, func(variable string) bool {
		named := os.Getenv(variable)
		if _, rest, isURL := strings.Cut(named, "://"); isURL {
			named, _, _ = strings.Cut(rest, "/")
		}
		return strings.EqualFold(named, address.Host)
	})
}
