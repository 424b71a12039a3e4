# Commands that manage files.

### cp-dot
mkdir a b; touch a/file a/.hidden; cp -r a/. b; ls -A b
### cp-directory-forms
mkdir -p src/sub old; echo 1 > src/sub/f
cp -r src new; cp -r src old; cp -r src/ slash; mkdir t; cp -rT src t; cp -r src/* old/; find . -type f | sort
### cp-configmap-volume
mkdir -p cm/..2024 out1 out2; echo v > cm/..2024/key; ln -s ..2024 cm/..data; ln -s ..data/key cm/key
cp -rL cm/. out1; cp -a cm/. out2; cp cm/* .; find key out1 out2 -type l | sort; cat key out1/key out2/key
### cp-keeps-existing
echo new > a; echo old > b; cp -n a b; cat b; touch -d '2020-01-01 00:00:00' a; cp -u a b; cat b; cp -f a b; cat b
### cp-preserves-time
mkdir d; echo x > d/f; touch -d '2020-01-02 03:04:05' d/f d; cp -a d e; cp -p d/f g; stat -c '%n %Y' e e/f g
### cp-errors
echo x > f; mkdir d; cp f f; echo $?; cat f; cp d e; echo $?; cp none g; echo $?; cp f f none; echo $?; cp f no/dir; echo $?; cp f; echo $?
### cp-into-itself
mkdir d; touch d/f; cp -r d d/sub; echo $?
### cp-target-and-verbose
mkdir d; touch a b; cp -v -t d a b; ls d; echo x > log; cp /dev/null log; wc -c < log
### cp-parents
mkdir -p a/b out; touch a/b/f; cp --parents a/b/f out; find out | sort
### mv-forms
mkdir d e; echo 1 > a; echo 2 > b; mv -n a b; cat b; mv -f a b; cat b; mv b d; mv d e/; mv -T e g; find . | sort; mv none x; echo $?
### atomic-symlink-switch
mkdir v1 v2; echo 1 > v1/f; echo 2 > v2/f; ln -s v1 current; ln -sfn v2 current; cat current/f; readlink current; ls v1; ls current
### ln-forms
echo x > f; ln f hard; stat -c %h f; ln -s f soft; ln -s f soft; echo $?; mkdir d; ln -s ../f d; cat d/f; [ f -ef hard ] && [ -L soft ] && echo same
### readlink-and-realpath
mkdir -p a/b; ln -s a/b l; touch a/b/f
for p in "$(readlink -f l/f)" "$(realpath l/../b/./f)" "$(readlink -f l/new)"; do echo "${p#"$(realpath .)"}"; done
readlink a; echo $?; realpath no/such; echo $?
### rm-forms
mkdir -p d/e keep; touch d/e/f keep/k; ln -s ../keep d/l; rm d; echo $?; rm -rf d none; echo $?; ls keep; rm none; echo $?; rm -rf .; echo $?; rm -v keep/k
### empty-variable-is-no-file
touch f; rm -rf "$UNSET"; echo $?; ls; [ -d "$UNSET" ]; echo $?; [ -e "" ]; echo $?; mkdir -p ""; echo $?; cat ""; echo $?
### mkdir-and-rmdir
mkdir -p -m 0750 a/b/c; mkdir a; echo $?; touch f; mkdir -p f/x; echo $?; rmdir a; echo $?; rmdir -p a/b/c; ls
### touch-times
touch -t 202001021530.45 a; touch -d @1000000000 b; touch -r a c; mkdir d; touch -d '2021-03-04 05:06:07' d; touch -c none; stat -c '%n %Y' *; [ a -nt b ] && echo newer
### heartbeat-age-probe
touch beat; [ $(( $(date +%s) - $(stat -c %Y beat) )) -lt 60 ] && echo fresh; find beat -mmin -1 | grep -q . && echo recent
### stat-formats
printf abc > f; touch -d '2020-01-02 03:04:05' f; mkdir d; ln -s f l; : > e
stat -c '%n|%s|%F|%y|%5s|%%' f; stat -c '%F' d l e; stat -L -c %s l; stat -c %N l; stat none; echo $?
### chown-and-chmod
mkdir -p data/db && chown -R "$(id -u):$(id -g)" data && echo owned; chown 0 none; echo $?
chmod -R g+rwX data && chmod 0700 data/db && chmod u=rwx,go-w data && echo prepared; chmod 600 none; echo $?; chmod 999 data; echo $?; chmod +q data; echo $?
### run-generated-script
printf '#!/bin/sh\necho "hello $1"\n' > s.sh; chmod +x s.sh; ./s.sh you
### mktemp
f=$(mktemp -p .); d=$(mktemp -d work.XXXXXX); [ -f "$f" ] && [ -d "$d" ] && echo ${#f} ${#d}; mktemp bad; echo $?; TMPDIR=. mktemp -u | cut -c1-6
### truncate-and-unlink
echo hello > f; truncate -s 2 f; cat f; truncate -s 1K g; wc -c < g; unlink g; sync; ls
### ls-sorting
printf 1 > b.txt; printf 333 > a.log; printf 22 > c10; : > c9; touch -d @300 b.txt; touch -d @100 a.log; touch -d @200 c10; touch -d @50 c9
ls -t; ls -tr | head -n 1; ls -S; ls -r; ls -v c*
### ls-forms
mkdir -p d/e; touch d/.h d/f; ln -s d l; ls -A d; ls -a d; ls -p d; ls -d d l; ls l; ls -R d; ls d/f d/e d; ls -1F . ; ls none; echo $?
### ls-long-columns
printf 12345 > f; touch -d '2020-01-02 03:04' f; ln -s f l; ls -l f | awk '{ print $2, $5, $6, $7, $8, $9 }'; ls -l l | awk '{ print $9, $10, $11 }'; ls -l | wc -l
### ls-columns
touch a bb ccc dddd e; ls -C -w 20; ls -x -w 20
### seed-if-empty
mkdir data; [ -z "$(ls -A data)" ] && echo empty; touch data/.x; [ -z "$(ls -A data)" ] || echo used
### keep-newest-backups
for i in 1 2 3 4; do touch -d @$((i * 100)) b$i.tgz; done; ls -t b*.tgz | tail -n +3 | xargs -r rm --; ls
### du
mkdir -p d/e; head -c 5000 /dev/zero > d/e/f; du -b d/e/f; du -k d/e/f; du -h d/e/f; du -a d | cut -f2; du -sc d | cut -f2; du -sm d; du -d 0 d | wc -l; du none; echo $?
### find-cleanup
mkdir -p logs; touch logs/a.log logs/b.txt; find logs -type f -name '*.log' -exec rm {} +; rm -rf lost+found; ls logs
### find-old-files
touch new; touch -d @$(( $(date +%s) - 3 * 86400 - 60 )) old; find . -type f -mtime +2; find . -type f -mtime 3; find . -type f -mtime -1; find . -type f -mmin +60; find . -type f -newer old
### find-depth
mkdir -p a/b/c; find . -mindepth 1 -maxdepth 2 | sort; find a -depth; find a/ -maxdepth 1; find a -maxdepth 0
### find-operators
mkdir -p src .git; touch src/a.yml src/b.YAML src/c.txt .git/d.yml
find . \( -name '*.yml' -o -iname '*.yaml' \) ! -path './.git/*' | sort
find . -name .git -prune -o -type f -print | sort; find . -regex '.*/[ab]\..*' -not -name 'b*'
### find-size-and-empty
mkdir e d; : > d/zero; head -c 2048 /dev/zero > d/big; find . -empty | sort; find . -type f -size +1k; find . -type f -size -1c; find . -size 2048c -type f
### find-exec
touch a b; find . -type f -exec echo 'x{}y' \; | sort; find . -name a -exec sh -c 'mv "$1" "$1.bak"' _ {} \; ; ls; find . -name b -exec false \; -print; echo $?; find . -name b -exec false {} +; echo $?
### find-symlinks
mkdir d; touch d/f; ln -s d l; ln -s none dangling; find . -type l | sort; find -L . -type f | sort; find l; find l/
### find-errors
find none; echo $?; find . -bogus; echo $?; find . -name; echo $?; touch a b; find . -type f -print -quit | wc -l
### find-with-xargs
mkdir d; echo needle > 'd/a b'; echo hay > d/c; find d -type f -print0 | xargs -0 grep -l needle; find d -type f -print0 | sort -z | xargs -0 -n1 basename
### xargs-batches
seq 5 | xargs; seq 5 | xargs -n 2 echo n; printf 'a b\n  c\n' | xargs -I{} echo '<{}>' {}; echo '  trim   me ' | xargs; echo "'a b' \"c d\" e\\ f" | xargs -n1; seq 3 | xargs -E 3
### xargs-status
: | xargs echo empty; : | xargs -r echo never; echo a | xargs false; echo $?; echo a | xargs nosuch; echo $?; echo a | xargs sh -c 'exit 255'; echo $?; echo "'a" | xargs; echo $?
### xargs-env-file
printf '# c\nA=1\nB=2\n' > .env; export $(grep -v '^#' .env | xargs); echo $A$B
### children-see-only-exported
A=1; export B=2; f() { echo f; }; echo x | xargs sh -c 'echo "[$A][$B]"'; env sh -c 'echo "[$A]"'; echo x | xargs f; echo $?
### names
basename /a/b.tar.gz .gz; basename -s .c a.c b.c; basename a/; basename -- -x; dirname /a/b/; dirname a; dirname /
### symlink-operands
echo 1 > t; echo 2 > s; ln -s t l; cp s l; cat t; cp l t; echo $?; cat t; mkdir d; touch d/f; ln -s d m; rm -r m/; ls . d
### tolerated-removal-errors
mkdir d; touch d/f; rmdir --ignore-fail-on-non-empty d; echo $?; rm -f d/f/x; echo $?
### symbolic-modes
touch f; mkdir d; for mode in 640 u+x g=u o=g,u-w go=r,a+X +w -w =r u=rwx,go= ug+rw-x 0751 go-rwx; do chmod $mode f; stat -c '%a %A %04a' f; done
chmod 1777 d; stat -c '%a %A %f' d; [ -k d ] && echo sticky; chmod -v 750 d; chmod -c 750 d; chmod -x f; [ -x f ] || echo plain
### modes-of-new-files
umask 027; touch a; mkdir b; mkdir -m 711 c; echo > d; stat -c %a a b c d "$(mktemp -p .)" "$(mktemp -d -p .)"
umask 002; mkdir -p e/f; echo > e/g; stat -c %a e e/f e/g
### modes-of-copies
umask 022; mkdir d; echo > d/run; chmod 775 d/run; chmod 750 d; cp -r d plain; cp -a d kept; mkdir x; tar c d | (umask 0; tar x -C x)
stat -c '%n %a' plain plain/run kept kept/run x/d x/d/run; ls -F d; ls -l d | cut -c 1-10 | tail -n 1
### find-by-mode
umask 022; touch a b c; chmod 600 a; chmod 755 b; find . -type f -perm 600; find . -type f -perm -044 | sort; find . -type f -perm /111
find . -type f ! -user "$(stat -c %u a)"; find a -group "$(stat -c %g a)"
### trailing-slashes
mkdir -p a/b c/ d; rm -r a/; rmdir c/; mv d/ e/; ls
