# Makes a table of the samples of `silence`. A silence lasts from one sample with a sign of life to the next. A sample without an answer
# of libvirt is silent, and so is a counter that begins again in a new QEMU.

NR == 1 { before = heard = active = $1 }

{
    now = $1
    if (!($2 in times)) order[++phases] = $2
    if ($2 != phase) times[$2]++
    phase = $2
    seconds[phase] += now - before
    before = now
    if (now - heard > heartbeat[phase]) heartbeat[phase] = now - heard
    if (now - active > all[phase]) all[phase] = now - active
    for (i = 3; i <= NF; i++) {
        split($i, field, "=")
        if (field[1] != "state.state" && field[2] + 0 > last[field[1]] + 0) {
            active = now
            if (field[1] == "last-update") heard = now
        }
        last[field[1]] = field[2]
    }
}

END {
    print "| phase | times | minutes | longest silence of the heartbeat | of heartbeat, disk and network together |"
    print "|---|---|---|---|---|"
    for (i = 1; i <= phases; i++) {
        name = phase = order[i]
        gsub("_", " ", name)
        printf "| %s | %d | %.1f | %d s | %d s |\n", name, times[phase], seconds[phase] / 60, heartbeat[phase], all[phase]
        if (phase == "hung_on_purpose" ? all[phase] < long : all[phase] >= hang) wrong = wrong "\nA false verdict: " name "."
    }
    if (wrong) {
        print wrong
        exit 1
    }
}
