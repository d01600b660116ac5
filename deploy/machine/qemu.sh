# shellcheck shell=bash
# Boots the virtual machine, runs steps in it, and cuts its power. The caller sets $work, the folder for its disks and logs.
# The guest has no network. guest/agent.sh takes the steps from a serial port.
: "${work:?}"
system=target/machine/system
qemu=

say() { printf 'machine-check: %d:%02d %s\n' $((SECONDS / 60)) $((SECONDS % 60)) "$*"; }
fail() { say "$*" >&2; exit 1; }

new_machine() {
    cp --sparse=always $system/root.img "$work/root.img"
    local disk
    # Each partner has its own disk, because any flush on an ext4 file system also saves the new names in its other folders.
    for disk in link rename; do
        rm -f "$work/$disk.img"
        mke2fs -q -t ext4 -b 4096 -E lazy_itable_init=0,lazy_journal_init=0 "$work/$disk.img" 64M >/dev/null
    done
    boot
}

boot() {
    local accelerator=(-accel 'tcg,thread=multi' -cpu Westmere) drives=() disk
    if [ -w /dev/kvm ] && grep --quiet --word-regexp 'vmx\|svm' /proc/cpuinfo; then accelerator=(-accel kvm -cpu host); fi
    # What the guest has written to a disk survives QEMU, flushed or not. A cut loses only what was in the guest's memory.
    for disk in root check link rename; do drives+=(-drive "file=$work/$disk.img,format=raw,if=virtio,cache=unsafe"); done
    rm -f "$work"/agent.{in,out}
    mkfifo "$work"/agent.{in,out}
    say "booting with ${accelerator[1]%%,*}"
    qemu-system-x86_64 "${accelerator[@]}" -smp 2 -m 3072 -nodefaults -nic none -display none -no-reboot "${drives[@]}" \
        -kernel $system/vmlinuz -initrd $system/initrd.img \
        -append 'root=/dev/vda rw console=ttyS0 quiet panic=-1 mitigations=off systemd.default_device_timeout_sec=600' \
        -device virtio-rng-pci -chardev "file,id=console,path=$work/console.log,append=on" -serial chardev:console \
        -device virtio-serial-pci -chardev "pipe,id=agent,path=$work/agent" -device virtserialport,chardev=agent,name=agent &
    qemu=$!
    exec {to_guest}<>"$work/agent.in" {from_guest}<>"$work/agent.out"
    await_end || fail "the guest's agent did not start"
    guest system booted
}

cut_power() {
    [ -n "$qemu" ] || return 0
    if [ -e "/proc/$qemu" ]; then kill -KILL "$qemu"; fi
    # The shell would report the signal.
    wait "$qemu" 2>/dev/null || [ $? -eq 137 ] || say "QEMU had failed" >&2
    qemu=
    exec {to_guest}>&- {from_guest}<&-
}

# Reads what the guest prints until a step ends, and returns the step's status. Lines that begin with `@say` are progress.
await_end() {
    local line='' part deadline=$((SECONDS + 1800))
    : >"$work/step.log"
    while [ -e "/proc/$qemu" ] && [ $SECONDS -lt $deadline ]; do
        if ! IFS= read -r -t 1 -u "$from_guest" part; then
            line+=$part
            continue
        fi
        line+=$part
        case $line in
            '@end '*) return "${line#@end }" ;;
            '@say '*) say "${line#@say }" ;;
        esac
        printf '%s\n' "$line" >>"$work/step.log"
        printf '%s\n' "$line" >>"$work/steps.log"
        line=
    done
    tail -n 40 "$work/step.log" "$work/console.log" >&2
    fail "the guest has stopped, or has not finished a step within half an hour"
}

# Runs the function $2 of guest/$1.sh, with the further arguments.
guest() {
    echo "$*" >&"$to_guest"
    if await_end; then return; fi
    tail -n 60 "$work/step.log" >&2
    echo system logs >&"$to_guest"
    await_end || say "the guest's logs are incomplete" >&2
    cat "$work/step.log" >&2
    fail "the step '$*' has failed; the disks and the whole logs are in $work"
}
