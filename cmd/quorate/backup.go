package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/schollz/progressbar/v3"
	"github.com/spf13/cobra"

	"github.com/quorate-db/quorate/client"
	"github.com/quorate-db/quorate/internal/backup"
	"github.com/quorate-db/quorate/internal/bulk"
	"github.com/quorate-db/quorate/kv"
)

func backupCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var keep retentionFlag
	var recipients recipientFlags
	follow, baseEvery := false, 24*time.Hour
	cmd := &cobra.Command{
		Use:   "backup TARGET",
		Short: "Back up all keys",
		Long: `Write all keys, as they were at one moment, to a new backup. The cluster continues to serve.
Keyspaces and placement rules are included, settings and tokens are not. A token needs the
role reader on all keys.

TARGET is a directory, https://host/path of a server with WebDAV, or s3://bucket/prefix.
Buckets use the credentials of AWS's tools: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a
profile, a web identity or the machine's role. Stores other than Amazon's need
AWS_ENDPOINT_URL. The password of https://user@host/path is in QUORATE_BACKUP_PASSWORD.

--keep counts and removes only this cluster's backups. If the target has backups of
another cluster, the command prints a warning and leaves them alone.

With --recipient or --recipients-file, the backup is encrypted to public keys of age, which
age-keygen makes. Only restore and a full verify need a private key.

Old versions are read, so the backup must end within the setting history.

With --follow, the command keeps running and also writes every change, so that any moment
can be restored. When it is started again, it continues where it ended. If it was down for
longer than the setting history, it begins again with all keys.`,
		Example: "  quorate backup /srv/backup --keep 7\n  quorate backup /srv/backup --follow --keep 7d\n" +
			"  quorate backup s3://bucket/prod --follow --recipients-file keys.txt\n  quorate backup verify /srv/backup\n  quorate restore /srv/backup",
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("base-every") && !follow {
				return usagef("--base-every requires --follow")
			}
			to, err := recipients.read()
			if err != nil {
				return err
			}
			t, err := f.backupTarget(args[0])
			if err != nil {
				return err
			}
			return f.withOneCluster(cmd.Context(), func(c *client.Client) error {
				if !follow {
					return f.backup(cmd, c, t, to, backup.Retention(keep))
				}
				messages := spoolMessages(cmd)
				log := func(text string) { fmt.Fprintln(messages, time.Now().Format(time.DateTime), text) }
				err := backup.Follow(cmd.Context(), c, t, backup.Following{BaseEvery: baseEvery, Keep: backup.Retention(keep), Recipients: to, Log: log})
				if cmd.Context().Err() != nil {
					return nil
				}
				return err
			})
		},
	}
	f.addTo(cmd, env, formatTable)
	recipients.addTo(cmd)
	cmd.Flags().BoolVar(&follow, "follow", false, "keep running, and write all changes too")
	cmd.Flags().Var((*spanFlag)(&baseEvery), "base-every", "with --follow: write all keys again after this time; 0s = only when needed")
	cmd.Flags().Var(&keep, "keep", "remove all but this many of the newest backups, or what is not needed to restore the last days, such as 7d")
	cmd.AddCommand(backupListCommand(env), backupVerifyCommand(env), backupRemoveCommand(env))
	return cmd
}

func (f *clientFlags) backup(cmd *cobra.Command, c *client.Client, t backup.Target, to backup.Recipients, keep backup.Retention) error {
	var p backup.Progress
	stop := showKeys(cmd.ErrOrStderr(), "backing up", &p)
	b, err := backup.WriteFor(cmd.Context(), c, t, to, &p)
	stop()
	if cmd.Context().Err() != nil {
		return errors.New("interrupted; the unfinished backup was removed")
	}
	if err != nil {
		return err
	}
	if err := c.NoteBackup(cmd.Context()); err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "the cluster does not know of this backup, and may report that it is missing: %v\n", err)
	}
	keep.Cluster = b.Cluster
	if err := backup.Prune(cmd.Context(), t, keep); err != nil {
		return fmt.Errorf("the backup is complete, but an older one was not removed: %w", err)
	}
	all, err := backup.List(cmd.Context(), t)
	if err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: the backup is complete, but others cannot be read: %v\n", err)
	}
	if warning := backup.Others(all, b.Cluster); warning != "" {
		fmt.Fprintln(cmd.ErrOrStderr(), warning)
	}
	if b.Encrypted() && slices.ContainsFunc(all, func(o *backup.Backup) bool { return o.RecipientsID == "" }) {
		fmt.Fprintf(cmd.ErrOrStderr(), "note: %s also has backups that are not encrypted; 'quorate backup list' shows them\n", t)
	}
	return f.showBackup(cmd.OutOrStdout(), b)
}

// retentionFlag is a number of backups, or a duration.
type retentionFlag backup.Retention

// String implements pflag.Value.
func (r *retentionFlag) String() string {
	if r.Age > 0 {
		return kv.Duration(r.Age).String()
	}
	return strconv.Itoa(r.Count)
}

// Set reads a number or a duration.
func (r *retentionFlag) Set(s string) error {
	*r = retentionFlag{}
	count, err := strconv.Atoi(s)
	if err == nil && count >= 0 {
		r.Count = count
		return nil
	}
	if err != nil && (*spanFlag)(&r.Age).Set(s) == nil && r.Age > 0 {
		return nil
	}
	return errors.New("want a number of backups, or a duration such as 7d")
}

// Type names the flag's values in help texts.
func (r *retentionFlag) Type() string { return "number|duration" }

func backupListCommand(env lookupEnv) *cobra.Command {
	f := clientFlags{env: env, output: formatTable}
	var cluster string
	cmd := &cobra.Command{
		Use:   "list TARGET",
		Short: "List backups",
		Long: `List the backups in a target, the oldest first. Any moment from FROM to TO can be restored.
They differ if changes were archived with 'quorate backup --follow'.`,
		Example: "  quorate backup list /srv/backup",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			target, err := f.backupTarget(args[0])
			if err != nil {
				return err
			}
			all, bad := backup.List(cmd.Context(), target)
			if all == nil && bad != nil {
				return bad
			}
			if cluster != "" {
				all = slices.DeleteFunc(all, func(b *backup.Backup) bool { return b.Cluster != cluster })
			}
			if slices.ContainsFunc(all, func(b *backup.Backup) bool { return b.Cluster != all[0].Cluster }) {
				fmt.Fprintf(cmd.ErrOrStderr(), "%s has backups of several clusters: restore and verify need --cluster\n", target)
			}
			return errors.Join(f.showBackups(cmd.OutOrStdout(), all), bad)
		},
	}
	cmd.Flags().VarP(&f.output, "output", "o", "output format")
	cmd.Flags().StringVar(&cluster, "cluster", "", "list only the backups of the cluster with this id")
	return cmd
}

func backupRemoveCommand(env lookupEnv) *cobra.Command {
	f := clientFlags{env: env, output: formatTable}
	var yes bool
	cmd := &cobra.Command{
		Use:   "remove TARGET CLUSTER",
		Short: "Remove all backups of one cluster",
		Long: `Remove all backups and archived changes of one cluster from a target, for example after
its data was restored into a new cluster. CLUSTER is an id from 'quorate backup list'.
The command shows the backups and asks before it removes them.`,
		Example: "  quorate backup remove /srv/backup dbdf937fe1c7ea01936445495bef0841",
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			target, err := f.backupTarget(args[0])
			if err != nil {
				return err
			}
			err = backup.Remove(cmd.Context(), target, args[1], func(all []*backup.Backup) error {
				if err := f.showBackups(cmd.OutOrStdout(), all); err != nil || yes {
					return err
				}
				fmt.Fprint(cmd.ErrOrStderr(), "These backups will be removed for good. Type yes to go on: ")
				answer, err := readLine(cmd.Context(), cmd.InOrStdin(), "nothing was removed")
				if err == nil && answer != "yes" {
					err = errors.New("not confirmed: nothing was removed (answer yes, or use --yes)")
				}
				return err
			})
			if err == nil {
				fmt.Fprintf(cmd.ErrOrStderr(), "removed the backups of cluster %s\n", args[1])
			}
			return err
		},
	}
	cmd.Flags().VarP(&f.output, "output", "o", "output format")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	return cmd
}

func backupVerifyCommand(env lookupEnv) *cobra.Command {
	f := clientFlags{env: env, output: formatTable}
	var maxAge time.Duration
	var which backupChoice
	cmd := &cobra.Command{
		Use:   "verify TARGET",
		Short: "Check a backup",
		Long: `Read every byte of the newest backup in a target, with the changes that were archived since, and
print what it holds. Exit code 1 if anything is missing or damaged.

An encrypted backup is also decrypted if --identity names its private key. Otherwise only the
checksums are compared, which finds damage, but not deliberate changes.`,
		Example: "  quorate backup verify /srv/backup --max-age 25h",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			b, err := f.openBackup(cmd, args[0], &which)
			if err != nil {
				return err
			}
			if b.Locked() {
				fmt.Fprintln(cmd.ErrOrStderr(), "note: the backup is encrypted, so only its checksums are verified; a full check needs the private key: use --identity FILE")
			}
			var p backup.Progress
			stop := showKeys(cmd.ErrOrStderr(), "verifying", &p)
			err = b.Verify(cmd.Context(), &p)
			stop()
			if err != nil {
				return err
			}
			if err := f.showBackup(cmd.OutOrStdout(), b); err != nil {
				return err
			}
			return checkAge(time.Since(b.Taken()), maxAge)
		},
	}
	cmd.Flags().VarP(&f.output, "output", "o", "output format")
	which.addTo(cmd, "check", "check what it takes to restore this moment")
	cmd.Flags().Var((*spanFlag)(&maxAge), "max-age", "exit with 1 if the backup, or the latest change in it, is older, such as 25h or 8d")
	return cmd
}

// checkAge returns an error unless a backup is known to be younger than limit; 0 = any age will do.
func checkAge(age, limit time.Duration) error {
	switch {
	case limit > 0 && age > limit:
		return fmt.Errorf("the backup is older than %s", kv.Duration(limit))
	case limit > 0 && age < -time.Minute:
		return fmt.Errorf("the backup's age is unknown: its time is %s ahead of this machine's clock", kv.Duration(-age.Round(time.Second)))
	}
	return nil
}

func (f *clientFlags) backupTarget(name string) (backup.Target, error) {
	return backup.OpenTarget(name, func(name string) string {
		value, _ := f.env(name)
		return value
	})
}

// backupChoice is the flags that select a backup and open it.
type backupChoice struct {
	cluster    string
	at         pastFlag
	identities []string // files
}

func (c *backupChoice) addTo(cmd *cobra.Command, verb, atUsage string) {
	cmd.Flags().StringVar(&c.cluster, "cluster", "", "id of the cluster whose backup to "+verb+", if the target has several")
	cmd.Flags().Var(&c.at, "at", atUsage)
	cmd.Flags().StringArrayVar(&c.identities, "identity", nil, "`file` with the private key of an encrypted backup; may be repeated")
}

func (f *clientFlags) openBackup(cmd *cobra.Command, target string, which *backupChoice) (*backup.Backup, error) {
	keys, err := readIdentities(which.identities)
	if err != nil {
		return nil, err
	}
	t, err := f.backupTarget(target)
	if err != nil {
		return nil, err
	}
	b, err := backup.OpenCluster(cmd.Context(), t, which.cluster, kv.Version(which.at.versionFlag))
	if err != nil {
		return nil, err
	}
	if len(keys) > 0 && b.RecipientsID == "" {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning: this backup is not encrypted, so anyone with access to the target can have read or written it")
	}
	return b, b.Unlock(cmd.Context(), keys)
}

func (f *clientFlags) showBackup(w io.Writer, b *backup.Backup) error {
	t, docs := backupTable([]*backup.Backup{b})
	return f.show(w, docs[0], t)
}

func (f *clientFlags) showBackups(w io.Writer, all []*backup.Backup) error {
	t, docs := backupTable(all)
	return f.show(w, docs, t)
}

// backupTable returns a row and a document for each backup.
func backupTable(all []*backup.Backup) (table, []map[string]any) {
	t := table{heading: []string{"FROM", "TO", "AGE", "VERSION", "KEYS", "DATA", "ON DISK", "CLUSTER"}}
	mark := slices.ContainsFunc(all, (*backup.Backup).Encrypted)
	if mark {
		t.heading = append(t.heading, "ENCRYPTED")
	}
	docs := make([]map[string]any, len(all))
	for i, b := range all {
		from, to := b.Version.Time().UTC(), b.Taken()
		age := max(time.Since(to), 0).Round(time.Second)
		row := []cell{text(from.Local().Format(time.DateTime)), text(to.Local().Format(time.DateTime)), text(kv.Duration(age).String()), text(b.Version.String()),
			number(b.Keys), {text: bytesShown(b.Bytes), right: true}, {text: bytesShown(b.Size()), right: true}, text(b.Cluster)}
		docs[i] = map[string]any{
			"cluster": b.Cluster, "from": from, "to": to, "version": b.Version.String(), "keys": b.Keys, "bytes": b.Bytes, "size": b.Size(),
		}
		if mark {
			encrypted := b.RecipientsID != "" // a plain base stays readable whatever follows it
			row, docs[i]["encrypted"] = append(row, text(map[bool]string{true: "yes", false: "no"}[encrypted])), encrypted
		}
		t.add(row...)
	}
	return t, docs
}

func restoreCommand(env lookupEnv) *cobra.Command {
	var f clientFlags
	var k keyFlag
	var o backup.Order
	var which backupChoice
	cmd := &cobra.Command{
		Use:   "restore TARGET",
		Short: "Restore keys from a backup",
		Long: `Check the newest backup in a target, and write its keys to a cluster with any number of
nodes and shards. Keys that have expired since are left out.

Placement rules are restored first, which needs the role admin. A rule that the cluster
refuses is printed as a warning, and its keys are restored all the same.

The result is the latest state that the backup has. --at restores an earlier one: any, if
changes were archived with 'quorate backup --follow', and otherwise the VERSION of a backup
in 'quorate backup list'. If the target has backups of several clusters, choose one with
--cluster. An encrypted backup needs --identity.

The cluster, or the part of it with --prefix, must be empty. --existing keep writes only
keys that do not exist, and --existing replace also overwrites the others. Keys that the
backup does not have always stay.

To continue an interrupted restore, repeat it with the --at that it printed: a newer backup
may hold the unfinished result. Add --existing keep, unless you used --existing replace.`,
		Example: "  quorate restore /srv/backup\n  quorate restore /srv/backup --at '2026-12-23 12:00'\n  quorate restore /srv/backup --prefix users/ --existing replace",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			switch o.Existing {
			case bulk.Refuse, bulk.Keep, bulk.Replace:
			default:
				return usagef("--existing %q: want keep or replace", o.Existing)
			}
			if err := k.decodeAll(&o.Prefix); err != nil {
				return err
			}
			b, err := f.openBackup(cmd, args[0], &which)
			if err != nil {
				return err
			}
			if b.Locked() {
				return fmt.Errorf("%w: name the file of its private key with --identity", backup.ErrLocked)
			}
			return f.withOneCluster(cmd.Context(), func(c *client.Client) error { return f.restore(cmd, c, b, o) })
		},
	}
	f.addTo(cmd, env, formatTable)
	k.addTo(cmd)
	which.addTo(cmd, "restore", "restore the state of this version or time, or of a time ago, such as 5m")
	cmd.Flags().StringVar(&o.Prefix, "prefix", "", "restore only keys that begin with this")
	cmd.Flags().StringVar((*string)(&o.Existing), "existing", "", "what to do with keys that exist: keep or replace (default: restore nothing if there are any)")
	return cmd
}

// resumeMode returns the --existing that completes an interrupted restore. After replace, keep would
// leave the remaining keys with their current values.
func resumeMode(interrupted bulk.Existing) bulk.Existing {
	if interrupted == bulk.Refuse {
		return bulk.Keep
	}
	return interrupted
}

func (f *clientFlags) restore(cmd *cobra.Command, c *client.Client, b *backup.Backup, o backup.Order) error {
	var p backup.Progress
	fmt.Fprintf(cmd.ErrOrStderr(), "restoring the state of %s (--cluster %s --at %s)\n", b.Taken().Local().Format(time.DateTime), b.Cluster, b.Through)
	var warnings []string
	o.Refused = func(rule client.Rule, err error) {
		warnings = append(warnings, fmt.Sprintf("warning: rule %s (prefix %q, zones %q, leader zones %q, copies %d) was not restored: %s",
			shown(rule.Name), rule.Prefix, rule.Zones, rule.LeaderZones, rule.Copies, shown(err.Error())))
	}
	stop := showKeys(cmd.ErrOrStderr(), "restoring", &p)
	got, err := b.Restore(cmd.Context(), c, o, &p)
	stop()
	for _, warning := range warnings {
		fmt.Fprintln(cmd.ErrOrStderr(), warning)
	}
	if got.KeyspacesKept > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "keyspaces that were open already and stay as they are: %d\n", got.KeyspacesKept)
	}
	if got.Rules+got.RulesRefused > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "restored %d of %d placement rules; 'quorate rules' lists them\n", got.Rules, got.Rules+got.RulesRefused)
	}
	if err != nil && cmd.Context().Err() != nil {
		err = errors.New("interrupted")
	}
	switch {
	case errors.Is(err, backup.ErrKeysExist):
		return fmt.Errorf("%w: to continue an interrupted restore, use --existing keep and its --at; to overwrite them, --existing replace", err)
	case err != nil && got.Written > 0:
		return fmt.Errorf("%w\n%d keys were restored; to continue, repeat the command with --existing %s --cluster %s --at %s",
			err, got.Written, resumeMode(o.Existing), b.Cluster, b.Through)
	case err != nil:
		return err
	}
	t := table{heading: []string{"RESTORED", "KEPT", "EXPIRED", "KEYS IN CLUSTER"}}
	t.add(number(got.Written), number(got.Kept), number(got.Expired), number(got.Cluster))
	return f.show(cmd.OutOrStdout(), got, t)
}

// showKeys draws a progress bar on a terminal until stop is called.
func showKeys(w io.Writer, what string, p *backup.Progress) (stop func()) {
	if !terminal(w) {
		return func() {}
	}
	bar := progressbar.NewOptions64(1, progressbar.OptionSetWriter(w), progressbar.OptionSetDescription(what), progressbar.OptionSetWidth(30),
		progressbar.OptionShowCount(), progressbar.OptionSetPredictTime(true), progressbar.OptionClearOnFinish())
	return drawing(func() {
		done := p.Done.Load()
		bar.ChangeMax64(max(p.Total.Load(), done+1)) // the total is an estimate
		_ = bar.Set64(done)                          // a bar that cannot be drawn is no failure
	}, func() { _ = bar.Finish() })
}
