package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// keepOwner notes which user owns the data of a node. The function that it returns gives that user
// all files that root has left in the directory, which a service could not open otherwise. It does
// nothing unless this process runs as root, and the directory holds a node of another user.
func keepOwner(dataDir string) (giveBack func() error) {
	owner := ownerOf(filepath.Join(dataDir, "node.json"))
	if owner != nil && owner.Uid == 0 { // an earlier run as root may have been killed
		owner = ownerOf(dataDir)
	}
	if os.Geteuid() != 0 || owner == nil || owner.Uid == 0 {
		return func() error { return nil }
	}
	return func() error {
		if err := chownFromRoot(dataDir, int(owner.Uid), int(owner.Gid)); err != nil {
			return fmt.Errorf("files in %s still belong to root; run 'chown -R %d:%d %s/': %w", dataDir, owner.Uid, owner.Gid, dataDir, err)
		}
		return nil
	}
}

// ownerOf returns the status of a file, nil if there is none.
func ownerOf(path string) *syscall.Stat_t {
	info, err := os.Stat(path)
	if err != nil {
		return nil
	}
	stat, _ := info.Sys().(*syscall.Stat_t)
	return stat
}

// chownFromRoot changes the owner of root's files in a directory. It follows no link out of it.
func chownFromRoot(dir string, uid, gid int) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	return fs.WalkDir(root.FS(), ".", func(path string, _ fs.DirEntry, err error) error {
		if path == "lost+found" {
			return fs.SkipDir
		}
		info, statErr := root.Lstat(path)
		if err = errors.Join(err, statErr); err != nil {
			return err
		}
		if stat, ok := info.Sys().(*syscall.Stat_t); ok && stat.Uid == 0 {
			return root.Lchown(path, uid, gid)
		}
		return nil
	})
}
