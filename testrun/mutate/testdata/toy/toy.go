package toy

func admits(open bool, waiting int) bool { return open && waiting < 3 }

func isIdle(n int) bool { return n == 0 }
