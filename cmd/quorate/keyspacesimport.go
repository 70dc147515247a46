package main

import (
	"fmt"
	"net/http"
	"net/url"

	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/internal/etcdimport"
)

func keyspacesImportCommand(env lookupEnv) *cobra.Command {
	var f, from clientFlags
	var settings keyspaceFlags
	var source etcdimport.Source
	var prefix string
	cmd := &cobra.Command{
		Use:   "import NAME URL",
		Short: "Copy a live etcd into a new keyspace",
		Long: `Create a keyspace with all keys, revisions and leases of an etcd. URL is the client address
of one member, which must serve etcd's JSON routes. The password of --from-user is in
QUORATE_FROM_PASSWORD.

Stop the programs that write to etcd first. If a key changes during the import, the command
fails and drops the keyspace. Keys with a lease may expire meanwhile.`,
		Example: "  quorate keyspaces import patroni http://10.0.0.5:2379",
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if u, err := url.Parse(args[1]); err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil {
				return usagef("URL: want http://host:port or https://host:port")
			}
			secure, err := from.tls()
			if err != nil {
				return usageError{fmt.Errorf("TLS for etcd: %w", err)}
			}
			source.URL, source.HTTP = args[1], &http.Client{Transport: &http.Transport{TLSClientConfig: secure}}
			source.Password, _ = env(envPrefix + "FROM_PASSWORD")
			defer source.HTTP.CloseIdleConnections()
			order := settings.order(cmd)
			order.PrefixB64 = []byte(prefix)
			return f.withClient(func(c *client.Client) error {
				var p bulk.Progress
				stop := showKeys(cmd.ErrOrStderr(), "importing", &p)
				got, err := etcdimport.Import(cmd.Context(), &source, c, args[0], order, &p)
				stop()
				if err != nil {
					return err
				}
				t := table{heading: []string{"KEYS", "LEASES", "SOURCE REVISION"}}
				t.add(number(got.Keys), number(got.Leases), number(got.Revision))
				return f.show(cmd.OutOrStdout(), got, t)
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	settings.addTo(cmd)
	flags := cmd.Flags()
	flags.StringVar(&prefix, "prefix", "", "what the keys begin with here (default: the name and a slash)")
	flags.StringVar(&source.User, "from-user", "", "user of etcd, who may read all keys")
	flags.StringVar(&from.caFile, "from-ca-file", "", "PEM file with the authorities to trust for etcd (default: the system's)")
	flags.StringVar(&from.certFile, "from-cert-file", "", "PEM file with a client certificate for etcd")
	flags.StringVar(&from.keyFile, "from-key-file", "", "PEM file with that certificate's key")
	return cmd
}
