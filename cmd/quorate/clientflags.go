package main

import (
	"github.com/spf13/pflag"

	"github.com/quorate-db/quorate/internal/server"
)

// addClientFlags adds the flags about the clients of a node.
func addClientFlags(f *pflag.FlagSet, c *server.Clients) {
	f.IntVar(&c.Connections, "connections-max", 0, "maximum number of client connections; one address may use half of them (default 4096, or half of the file descriptors)")
	f.StringSliceVar(&c.AllowHosts, "allow-host", nil, "without --auth: more host names that clients use for this node, such as a proxy's; IP addresses, localhost and advertised names are always allowed")
	f.StringSliceVar(&c.AllowOrigins, "allow-origin", nil, "web origins whose pages may read, write and watch keys, such as https://app.example.com")
	f.BoolVar(&c.BehindProxy, "behind-proxy", false, "clients connect through a proxy: do not limit what one address may use")
}
