# Archives, encodings, checksums and binary data.

### tar-seed
mkdir a b; echo x > a/f; tar -czf seed.tgz -C a . && tar -xzf seed.tgz -C b && cat b/f; tar -tzf seed.tgz
### tar-like-kubectl-cp
mkdir -p src/d dest; echo 1 > src/d/f; ln -s d/f src/l; tar cf - src | tar -xmf - -C dest; find dest | sort; cat dest/src/l
tar cf - src | tar --no-same-permissions --no-same-owner -xmf - -C dest; echo $?
### tar-absolute-name
echo x > f; tar cf a.tar "$PWD/f"; [ "/$(tar tf a.tar)" = "$PWD/f" ] && echo relative
### tar-strip-components
mkdir -p app-1.0/bin out; echo x > app-1.0/bin/run; tar czf a.tgz app-1.0; tar xzf a.tgz --strip-components=1 -C out; find out | sort
### tar-members
mkdir -p d/e; echo 1 > d/a; echo 2 > d/e/b; tar cf t.tar d; rm -r d; tar xvf t.tar d/e; tar -xOf t.tar d/a; ls d; tar xf t.tar none; echo $?
### tar-long-names
n=$(printf 'directory-%040d' 1); mkdir -p $n/$n/$n; echo x > $n/$n/$n/f; ln -s $n/$n/$n/f l; tar cf t.tar $n l; mkdir o; tar xf t.tar -C o; cat o/l; tar tf t.tar; wc -c < t.tar
### tar-times-and-links
echo x > f; ln f g; touch -d @1000000000 f; tar cf t.tar f g; mkdir o; tar xf t.tar -C o; stat -c '%Y %h' o/f o/g; tar tvf t.tar | awk '{ print $3, $4, $5, $6, $8 }'
### tar-through-gzip
echo x > f; tar cf - f | gzip > a.tar.gz; rm f; tar xzf a.tar.gz; cat f; zcat a.tar.gz | tar t
### tar-overwrites
echo new > f; tar cf t.tar f; echo older > f; tar xkf t.tar; echo $?; cat f; tar xf t.tar; cat f
### tar-errors
tar cf t.tar none; echo $?; seq 1000 > junk; tar xf junk; echo $?; tar xf none; echo $?; tar cf t.tar junk; head -c 2000 t.tar | tar x; echo $?; tar xf t.tar -C none; echo $?; tar x < /dev/null; echo $?
### tar-skips-own-archive
echo x > f; tar cf t.tar .; echo $?; tar tf t.tar
### gzip-rotation
seq 1000 > app.log; gzip app.log; ls; gzip -t app.log.gz && zcat app.log.gz | tail -n 1; gunzip -k app.log.gz; ls; gzip app.log; echo $?; gzip -f -9 app.log; ls
### gzip-streams
(echo a | gzip; echo b | gzip -c) | gzip -d; echo H4sIAAAAAAAAA8tIzcnJ5wIAIDA6NgYAAAA= | base64 -d | gunzip
### gzip-errors
echo plain > f.gz; gunzip f.gz; echo $?; ls; seq 5000 | gzip | head -c 300 | gunzip > /dev/null; echo $?; gzip none; echo $?
### base64-secret
echo aGVsbG8K | base64 -d > token && chmod 600 token && cat token && printf '%s' user:pw | base64
### base64-wrapping
seq 40 | base64; seq 40 | base64 -w 0; echo; seq 5 | base64 -w 4; base64 < /dev/null; seq 3000 | base64 | base64 -d | md5sum; printf 'YQ==\r\nYg==\n' | base64 -d; echo YWJ | base64 -d; echo $?
### random-password
head -c 24 /dev/urandom | base64 | tr -d '\n' | wc -c
### checksums
echo hello > f; md5sum f; sha1sum < f; sha256sum f - < f; sha512sum f | cut -c1-32; sha256sum none; echo $?
### verify-download
echo hello > f; sha256sum f > sums; sha256sum -c sums; echo "$(md5sum < f | cut -d' ' -f1)  f" | md5sum -c -; echo x >> f; sha256sum -c sums; echo $?; sha256sum -cs sums; echo $?; : | sha256sum -c; echo $?
### dd-file
dd if=/dev/zero of=f bs=1k count=3 2>&1 | head -n 2; wc -c < f; dd if=/dev/zero of=g bs=1 count=0 seek=1M 2>/dev/null; stat -c %s g
### dd-patch
echo abcdefgh > f; printf XY | dd of=f bs=1 seek=2 conv=notrunc status=none; cat f; dd if=f bs=2 skip=1 count=2 2>/dev/null; echo; dd if=none; echo $?
### od
printf 'hello\n\0\377 world, again' > f; od f; od -c f; od -An -tx1 f; od -An -N2 -tu2 f; od -A d -j 4 -N 4 -t d1 f; od -An -N4 -td4 f; od -x f; head -c 64 /dev/zero | od -Ax -tx4
### hexdump
printf 'hello\n\0\377 world, again!' > f; hexdump -C f; hexdump f; hexdump -n 8 -e '2/4 "%08X" 1 "\n"' f; hexdump -v -e '/1 "%02x"' f; echo; hexdump -n3 -e '3/1 "%02x:" "\n"' f; head -c 64 /dev/zero | hexdump -C
### xxd
printf 'hello\n\0\377 world, again!' > f; xxd f; xxd -p f; xxd -l 4 -g 1 f; xxd -p f | xxd -r -p | cmp - f && echo same
### cmp
echo abc > a; echo abd > b; cp a c; cmp a c; echo $?; cmp a b; echo $?; cmp -s a b; echo $?; cmp -l a b; echo more >> c; cmp a c; echo $?; cmp a none; echo $?
### diff-config
seq 20 > a; seq 20 | sed '3d; 15s/$/x/; $a end' > b; diff a b; echo $?; diff -q a b; diff a a; echo $?; diff -U0 a b; diff a none; echo $?
### diff-edges
printf 'a\nb' > a; printf 'a\nb\n' > b; : > e; diff -u a b; diff e b; echo 'a  b' > c; echo 'a b ' | diff -w c -; echo $?
### diff-directories
mkdir -p a/s b/s; echo 1 > a/s/f; echo 2 > b/s/f; touch a/only; diff -rq a b; echo $?
### binary-safe-filters
printf 'caf\351 1\n\377\376 2\n' > f; sed 's/1/one/' f | od -An -tx1; grep 2 f | od -An -tx1; sort -r f | cut -d' ' -f1 | tr a b | awk '{ print }' | uniq | od -An -tx1
### crlf-is-kept
printf 'b\r\na\r\n' > f; sort f | od -An -c; sed s/a/x/ f | od -An -c; cut -c1- f | od -An -c; sed 's/\r$//' f | od -An -c; dos2unix f; od -An -c f
