package job

import "golang.org/x/sys/unix"

// processes lists all processes that have not ended.
func processes() []process {
	const zombie = 5 // SZOMB in sys/proc.h
	all, _ := unix.SysctlKinfoProcSlice("kern.proc.all")
	var table []process
	for i := range all {
		if p := &all[i]; p.Proc.P_stat != zombie {
			table = append(table, process{identity{int(p.Proc.P_pid), p.Proc.P_starttime.Nano()}, int(p.Eproc.Ppid)})
		}
	}
	return table
}
