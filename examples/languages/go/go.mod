module logtop

go 1.26
