# Quoting, expansion, control flow and builtins.

### quotes
echo 'a  b' "c  d" e\ f "it's" 'say "hi"' "a\"b\$c\n" a#b # comment
echo "" '' "$" a$ "\\" '\\'

### continued-lines
echo a \
  b"c\
d" &&
  echo e |
  tr e f

### quotes-in-default
echo "${x:-'a'}" "${x:-"b  c"}" ${x:-'d  e'} "${x:-f\}g}" "${x:-${y:-nested}}" ${x:-h   i}

### json-default
echo "${CONFIG:-{\}}" "${CONFIG:-"{}"}"

### backquotes
echo `echo a` "`echo \"b  c\"`" `echo \`echo d\`` `echo \\$HOME`

### case-in-substitution
arch=$(case x86_64 in x86_64) echo amd64 ;; (aarch64) echo arm64 ;; esac); echo $arch

### comment-in-substitution
x=$(
  # it's a comment )
  echo "a)b" \)
); echo "$x"

### nested-substitution
echo "$(basename "$(dirname "/a b/c d/e")")" "$(printf 'a\n\nb\n\n')"

### positional-parameters
set -- 'a b' '' c
for x in "$@"; do echo "<$x>"; done
for x in $*; do echo "[$x]"; done
printf '(%s)' "x$@y" "$*" ${1+"$@"}; echo " $#"
IFS=,; echo "$*"

### no-positional-parameters
count() { echo $#; }
count "$@"; count "$*"; count "$@" ""; count "${@:-}"; count $unset; count "$unset"; count "${unset:+x}"

### many-parameters
set -- 1 2 3 4 5 6 7 8 9 ten; echo "${10} $10 ${#} ${#1}"
shift 8; echo "$@"; shift 5 || echo "too many"; eval "echo \${$#}"

### field-splitting
IFS=': '; v=' a : b::c '; printf '<%s>' $v; echo
IFS=; printf '<%s>' $v; echo
unset IFS; printf '<%s>' $v; echo

### tilde
p=~/bin:~/lib; echo ~ ~/x "~" a~ $p

### quoted-patterns
star='*'; v='a*b'
case ab in "a$star") echo no ;; a$star) echo unquoted ;; esac
echo "${v#*"$star"}" "${v%\**}" "${v#$star}"
case - in [a\-z]) echo dash ;; esac
case ']' in []]) echo bracket ;; esac

### no-globbing
touch a; v='*'; echo $v "$v"; set -f; echo $v

### arithmetic-operators
echo $((1 + 2 * 3)) $((-7 / 2)) $((-7 % 3)) $((2 ** 3 ** 2)) $((1 << 4 | 1)) $((6 & 3 ^ 1)) $((!5)) $((~0))
echo $((0x1f)) $((010)) $((10#08)) $((2#101)) $((1 < 2 == 1)) $((1 - -1)) $((9223372036854775807 + 1))

### arithmetic-assignment
i=5 ref=i
echo $((i++)) $((++i)) $((i -= 2)) $((i <<= 1)) $((ref + 1)) $((a = b = 2, a + b)) $((unset + 1))
: $((i += 1)); let 'j = i * 2' k=0; echo $? $j

### division-by-zero
echo $((1 / 0))
echo unreachable

### bad-substitution
if false; then echo ${(z)x}; fi
echo reached
echo ${a b}

### loop-control
for i in 1 2 3; do for j in 1 2 3; do
  [ $j = 2 ] && continue 2; [ $i = 3 ] && break 2; echo $i$j
done; done
while false; do :; done; echo $?
for i in 1 2; do false; break; done; echo $?

### reserved-words-as-arguments
echo if then done }; for do in do; do echo $do; done
case in in in) echo in; esac

### nested-subshells
((echo a); echo b) | ( ( cat ) )

### local-scope
inner() { echo "$x"; x=changed; }
outer() { local x=local y; echo "<${y-unset}>"; inner; echo "$x"; }
x=global y=global; outer; echo "$x $y"

### recursion
factorial() { if [ $1 -le 1 ]; then echo 1; else echo $(($1 * $(factorial $(($1 - 1))))); fi; }
factorial 15
down() { if [ $1 -gt 0 ]; then for _ in 1; do down $(($1 - 1)); done; else echo bottom; fi; }
down 80

### function-forms
a() ( x=1; exit 2 ); a; echo "$? ${x-unset}"
b()
{
  echo b
} > file
b; cat file
unset -f b; b 2>/dev/null; echo $?

### function-overrides-command
ls() { echo wrapped; command ls -d "$@"; }
ls .

### temporary-assignment
show() { echo "$V"; sh -c 'echo "$V"'; }
V=1 show; echo "<$V>"
V=2 env | grep '^V='
V=old; V=new echo $V

### readonly
readonly R=1; (R=2) 2>/dev/null || echo protected; (unset R) 2>/dev/null || echo kept
R=3
echo unreachable

### export-keeps-spaces
v='a  b'; export E=$v; f() { local l=$v; echo "$l"; }; f; sh -c 'echo "$E"'
export -p | grep '^export E='

### getopts
parse() {
  OPTIND=1
  while getopts 'vh:p:' option; do
    case $option in v) echo verbose ;; h | p) echo "$option=$OPTARG" ;; \?) echo usage ;; esac
  done
  shift $((OPTIND - 1)); echo "rest: $*"
}
parse -v -h db -p5432 cmd -x
parse -vh db -- -v
parse -x 2>/dev/null

### getopts-silent
set -- -z -a
while getopts ':a:' o; do echo "$o $OPTARG"; done

### long-options
set -- --host=db --port 5 -q -- a b
while [ $# -gt 0 ]; do
  case "$1" in
    --host=*) echo "host ${1#*=}"; shift ;;
    --port) echo "port $2"; shift 2 ;;
    --) shift; break ;;
    -*) echo "flag $1"; shift ;;
  esac
done
echo "$@"

### read-splitting
echo '  a  b  c  ' | { read x y; echo "<$x><$y>"; }
echo '  a  ' | { read; echo "<$REPLY>"; }
echo 'a\ b c\\d' | { read x y; echo "<$x><$y>"; }
printf 'a\\\nb\n' | { read x; echo "$x"; }
echo 'a,,c' | { IFS=, read -r x y z w; echo "<$x><$y><$z><$w>"; }

### read-options
echo abcdef | { read -n 2 x; read -r y; echo "$x $y"; }
printf 'a b\0c\0' | while read -r -d '' name; do echo "<$name>"; done
echo 'k;v' | { read -d ';' -p 'prompt: ' -s x; echo "$x"; }
printf partial | { read -r x; echo "$? $x"; }

### read-leaves-the-rest
printf 'header\nb\na\n' | { read -r h; echo "$h"; sort; }
printf 'header\nb\na\n' > f; { read -r h; cat; } < f

### read-and-write
echo abc > f; exec 3<> f; printf X >&3; read -r rest <&3; echo "$rest"; cat f

### empty-redirection-target
echo x > "$UNSET"; echo $?
> made; echo $?; ls

### eval
name=color; eval "$name=blue"; eval echo "\$$name"
for i in 1 2; do eval 'break'; echo no; done
false; eval ''; echo $?

### alias
alias greet='echo hello' ls='ls -d'
greet world; ls .
unalias greet
greet 2>/dev/null || echo gone

### line-numbers
a=$LINENO

b=$LINENO; echo $((b - a))

### negation
! false; echo $?; ! echo a | grep -q a; echo $?

### here-document-to-loop
while read -r name port; do echo "$port:$name"; done <<EOF
web 80
db $((5000 + 432))
EOF

### syntax-check-only
echo 'echo ran' > good; echo 'if true' > bad
sh -n good; echo $?; sh -n bad 2>/dev/null; echo $?

### exit-code-wraps
(exit 300); echo $?; f() { return 255; }; f
