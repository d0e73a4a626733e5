//! What people and their tools do to a project, and whether its service starts afterwards.

use super::looks::Look;
use super::*;
use std::fs;
use std::process::Command;
use wsw_api::local_data::Content;

const ROWS: &str = "head -c 400 /dev/urandom | cat - /dev/zero | head -c 500";
const CLONE: &str = "mv shop old-$$ && git clone -q origin shop";

fn database(bytes: usize) -> String {
    format!("(printf 'SQLite format 3\\0'; head -c {bytes} /dev/urandom)")
}

/// A clone of a repository, of which a service mounts one path.
struct Shop {
    top: tempfile::TempDir,
    kept: Arc<KeptPaths>,
    path: PathBuf,
}

impl Shop {
    fn running(mounted: &str) -> Self {
        let top = tempfile::tempdir().unwrap();
        let shop = Self {
            kept: KeptPaths::new(top.path()),
            path: top.path().join("shop").join(mounted),
            top,
        };
        shop.run("git init -q origin && cd origin && mkdir db queue && touch queue/.gitkeep");
        shop.commit("echo seed | tee db/README db/app.db app.db && seq 100 >app.conf");
        shop.run("git clone -q origin shop");
        shop.start();
        shop
    }

    /// Runs commands, and waits until new files are born later than theirs.
    fn run(&self, script: &str) {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).current_dir(self.top.path());
        let output = shell.output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");

        let now = || {
            let file = tempfile::tempfile_in(self.top.path()).unwrap();
            file.metadata().unwrap().modified().unwrap()
        };
        let first = now();
        while now() == first {}
    }

    fn commit(&self, script: &str) {
        let commit = "git -c user.name=a -c user.email=a@b commit -qm change";
        self.run(&format!("cd origin; {script}; git add -A; {commit}"));
    }

    fn start(&self) {
        self.kept.check(ServiceId::default(), &self.path).unwrap();
        self.kept.open(TaskId::default(), &self.path).unwrap();
        let stack = Some("shop".to_owned());
        let writer = Writer {
            stack,
            ..Writer::default()
        };
        self.kept.note(writer, &self.path).unwrap();
    }

    fn look(&self) {
        self.kept.look(&self.path, Look::Passing, true);
    }

    fn write(&self, name: &str) {
        self.run(&format!("{ROWS} >shop/{name}"));
        self.look();
    }

    /// Writes the header of a database of SQLite.
    fn write_database(&self, name: &str, bytes: usize) {
        self.run(&format!("{} >shop/{name}", database(bytes)));
        self.look();
    }

    fn stop(&self) {
        self.kept.used.lock().clear();
        self.kept.look_around(&self.path);
    }

    fn age(&self) {
        let age = |all: &mut Vec<Kept>| all.iter_mut().for_each(|it| it.listing.age());
        self.kept.change(age).unwrap();
    }

    /// Also after further looks, which must not forget a loss.
    fn waits(&self) -> bool {
        let waits = || self.kept.check(ServiceId::default(), &self.path).is_err();
        let at_once = waits();
        self.kept
            .look(&self.path, Look::Thorough, self.kept.is_used(&self.path));
        assert_eq!(waits(), at_once);
        at_once
    }

    fn restart_daemon(&mut self) {
        self.kept = KeptPaths::new(self.top.path());
    }
}

/// A directory with a file that tasks create, one with a file that they change, and a single file.
const DATA: [(&str, &str); 3] = [("db", "db/rows"), ("db", "db/app.db"), ("app.db", "app.db")];

#[test]
fn a_new_clone_lacks_the_data_until_it_is_put_back() {
    for (mounted, file) in DATA {
        let shop = Shop::running(mounted);
        shop.write(file);
        shop.stop();
        shop.run(CLONE);
        assert!(shop.waits(), "{file}");

        shop.run(&format!("cp old-*/{file} shop/{file}"));
        assert!(!shop.waits(), "{file}");
        shop.start();
        shop.commit(&format!("{ROWS} >{file}"));
        shop.run(CLONE);
        assert!(shop.waits(), "a seed of the same size as {file}");
    }
}

#[test]
fn a_write_that_no_look_has_seen_is_missed() {
    for (mounted, file) in DATA {
        let shop = Shop::running(mounted);
        shop.run(&format!(
            "echo row >>shop/{file}; rm -rf shop; git clone -q origin shop"
        ));
        assert!(shop.waits(), "{file}");

        let mut shop = Shop::running(mounted);
        shop.restart_daemon();
        shop.run(&format!("echo row >>shop/{file}; {CLONE}"));
        assert!(shop.waits(), "{file} without a daemon");
    }
}

#[test]
fn data_that_a_seed_has_overwritten_is_missed() {
    for (mounted, file) in &DATA[1..] {
        for script in [
            "git -C shop reset -q --hard".to_owned(),
            "git -C shop fetch -q; git -C shop reset -q --hard origin/HEAD".to_owned(),
            format!("echo seed >shop/{file}"),
            format!("cp -a origin/{file} new; mv new shop/{file}"),
        ] {
            let shop = Shop::running(mounted);
            shop.write(file);
            shop.commit(&format!("{ROWS} >{file}"));
            shop.run(&script);
            assert!(shop.waits(), "{file}: {script}");
        }
    }
}

#[test]
fn git_clean_is_told_from_a_queue_that_is_worked_off() {
    let shop = Shop::running("queue");
    shop.write("queue/job");
    shop.run("rm shop/queue/job; echo 7 >shop/queue/pid");
    shop.look();
    shop.age();
    shop.run("rm shop/queue/pid");
    assert!(!shop.waits());

    for pass in [Shop::age, Shop::stop] {
        let shop = Shop::running("db");
        shop.write("db/rows");
        pass(&shop);
        shop.run("git -C shop clean -qfdx; echo started >shop/db/log");
        assert!(shop.waits());
    }
}

#[test]
fn a_copy_of_the_seed_is_no_data_even_without_git() {
    for script in ["cp origin/db/* shop/db", "rm shop/db/app.db"] {
        let shop = Shop::running("db");
        shop.run("rm -rf shop/.git; echo newer >origin/db/app.db");
        shop.write("db/app.db");
        shop.stop();
        shop.run(script);
        assert!(shop.waits(), "{script}");
    }
}

#[test]
fn a_database_is_missed_among_newer_files_and_after_its_commit() {
    let shop = Shop::running("db");
    shop.write_database("db/app.db", 500);
    shop.run("cd shop; git -c user.name=a -c user.email=a@b commit -qam wip");
    shop.run("cd shop/db; seq 50 | xargs touch");
    shop.stop();
    shop.run("git -C shop reset -q --hard origin/HEAD");
    assert!(shop.waits());
}

/// Returns a stopped service with a database, and a larger seed for it.
fn stopped_database() -> Shop {
    let shop = Shop::running("db");
    shop.run(&format!("rm -rf shop/.git; {} >seed", database(8_192)));
    shop.write_database("db/rows", 4_096);
    shop.run("cd shop/db; seq 9999 | tee rows-journal app.log >upload");
    shop.stop();
    shop.age();
    shop
}

#[test]
fn a_stopped_database_may_be_edited_and_lose_its_companions() {
    for restarts in [false, true] {
        let mut shop = stopped_database();
        if restarts {
            shop.restart_daemon();
            shop.kept.watch_closed();
        }
        shop.run("cd shop/db; rm rows-journal app.log; exec 3<>rows; head -c 99 <&3 >/dev/null; echo row >&3");
        assert!(!shop.waits());
        shop.restart_daemon();
        assert!(!shop.waits());
        shop.run("cp seed shop/db/rows");
        assert!(shop.waits());
    }
}

#[test]
fn a_small_store_that_is_its_seed_again_waits_whatever_the_daemon_has_seen() {
    for (mounted, file) in &DATA[1..] {
        for script in [
            format!("cp origin/{file} shop/{file}"),
            format!("cat shop/{file}; cp origin/{file} shop/{file}"),
            format!("git -C shop checkout -q {file}"),
        ] {
            let mut shop = Shop::running(mounted);
            shop.run(&format!("echo row >>shop/{file}"));
            shop.stop();
            shop.run(&script);
            shop.restart_daemon();
            shop.kept.watch_closed();
            assert!(shop.waits(), "{script}");
        }
    }
}

#[test]
fn a_first_write_stays_data_in_a_file_that_git_has_put_back() {
    let shop = Shop::running("app.db");
    shop.run("echo row >>shop/app.db");
    shop.run("cd shop; git -c user.name=a -c user.email=a@b stash -q; git stash pop -q");
    shop.stop();
    shop.start();
    shop.stop();
    shop.run("git -C shop checkout -q app.db");
    assert!(shop.waits());
}

#[test]
fn a_stopped_database_is_not_overwritten_or_deleted() {
    for script in [
        "cp seed shop/db/rows",
        "cp -a seed shop/db/rows",
        "cp seed new; mv new shop/db/rows",
        "cat shop/db/rows >backup; cat seed >shop/db/rows; cat shop/db/rows >backup",
        "rm shop/db/rows",
    ] {
        let mut shop = stopped_database();
        shop.run(script);
        assert!(shop.waits(), "{script}");
        shop.restart_daemon();
        assert!(shop.waits(), "{script}, for a new daemon");
    }
}

#[test]
fn a_text_may_be_edited_but_not_exchanged() {
    for (script, waits) in [
        ("sed -i s/^7$/seven/ shop/db/rows", false),
        ("seq 1000 2000 >>shop/db/rows", false),
        ("cat shop/db/rows >copy; seq 1000 2000 >shop/db/rows", true),
        ("seq 2 200 >shop/db/rows", true),
        ("seq 2 200 >new; mv new shop/db/rows", true),
        ("echo >shop/compose.yaml; sed -i 1d shop/db/rows", true),
    ] {
        let mut shop = Shop::running("db");
        shop.run("seq 100 >shop/db/rows");
        shop.stop();
        shop.run(script);
        assert_eq!(shop.waits(), waits, "{script}");
        shop.restart_daemon();
        assert_eq!(shop.waits(), waits, "{script}, for a new daemon");
    }
}

#[test]
fn a_copy_beside_a_task_is_told_from_its_own_compaction() {
    let replace = "cp seed new; mv new shop/db/rows";
    for (script, waits) in [
        (replace.to_owned(), false),
        (format!("echo >shop/compose.yaml; {replace}"), true),
        ("cp -a seed shop/db/rows".to_owned(), true),
    ] {
        let shop = stopped_database();
        shop.start();
        shop.run(&script);
        assert_eq!(shop.waits(), waits, "{script}");
    }

    // A dump is replaced all the time.
    let shop = Shop::running("db");
    shop.write("db/dump");
    shop.run(&format!(
        "echo >shop/compose.yaml; {ROWS} >new; mv new shop/db/dump"
    ));
    assert!(!shop.waits());
}

#[test]
fn a_database_that_a_task_changes_is_replaced_only_by_its_own_rows() {
    for write in ["echo row >>shop/db/rows", "echo row >shop/db/rows-wal"] {
        let shop = Shop::running("db");
        shop.stop();
        shop.run(&format!("{0} >shop/db/rows; {0} >seed", database(4_096)));
        shop.start();
        shop.run(write);
        shop.look();
        shop.run("cp shop/db/rows new; echo rebuilt >>new; mv new shop/db/rows");
        assert_eq!(shop.waits(), write.ends_with("-wal"));
        shop.run(write);
        shop.look();
        shop.run("cp seed new; mv new shop/db/rows");
        shop.stop();
        assert!(shop.waits(), "{write}");
    }
}

#[test]
fn a_task_may_copy_its_files_in_and_work_its_queue_off() {
    let shop = Shop::running("db");
    shop.write("db/dump");
    shop.run("seq 99 >shop/db/app.db");
    shop.look();
    shop.run(&format!("{ROWS} >new"));
    shop.run("cp -p new shop/db/next; mv shop/db/next shop/db/dump; echo seed >shop/db/app.db");
    assert!(!shop.waits());
}

#[test]
fn a_task_with_the_only_copy_is_reported_and_remembered() {
    let shop = stopped_database();
    shop.start();
    let held = fs::File::options().write(true).open(shop.path.join("rows"));
    let held = held.unwrap();
    shop.run("cp seed new; mv new shop/db/rows");
    shop.kept.note_losses();
    assert!(shop.kept.warnings()[0].problem.contains("the only copy"));

    drop(held);
    shop.stop();
    assert!(shop.waits());
    assert!(!shop.kept.loss(&shop.path).unwrap().contains("still runs"));
}

#[test]
fn a_task_of_the_directory_above_may_replace_the_files() {
    let mut shop = stopped_database();
    let inner = shop.path.clone();
    shop.path.pop();
    shop.start();
    shop.run("cp seed shop/db/rows");
    shop.stop();
    shop.path = inner;
    assert!(!shop.waits());

    // So may any container, under any name.
    shop.run("ln -s shop/db link");
    let link = shop.top.path().join("link");
    shop.kept.open(TaskId::default(), &link).unwrap();
    shop.run(&format!("{ROWS} >link/rows"));
    assert!(!shop.waits());
}

#[test]
fn a_build_may_replace_its_directory() {
    let shop = Shop::running("db");
    for build in 0..2 {
        shop.run(&format!(
            "cd shop; rm -r db; mkdir db; {ROWS} >db/app-{build}.js"
        ));
        assert!(!shop.waits());
        shop.start();
    }
}

#[test]
fn settings_follow_the_project() {
    for (mounted, file) in [("db", "db/README"), ("app.conf", "app.conf")] {
        let mut shop = Shop::running(mounted);
        for change in [
            &format!("{ROWS} >db/logo"),
            "rm db/logo",
            &format!("seq 90 >{file}"),
        ] {
            shop.commit(change);
            shop.run("git -C shop pull -q");
            assert!(!shop.waits(), "{change}");
            shop.age();
            shop.start();
        }

        shop.run(&format!("echo more >>shop/{file}"));
        shop.look();
        shop.run("git -C shop checkout -q .");
        assert!(!shop.waits(), "an edit is undone");
        shop.start();

        shop.commit(&format!("echo >{file}"));
        shop.run(CLONE);
        assert!(!shop.waits());
        shop.restart_daemon();
        assert!(!shop.waits());
    }
}

#[test]
fn a_task_may_replace_and_remove_its_files() {
    let shop = Shop::running("db");
    shop.write("db/app.db");
    shop.write("db/log-1");
    shop.age();
    shop.run("cd shop/db; echo small >new; mv new app.db; rm log-1; echo >log-2");
    assert!(!shop.waits());
}

#[test]
fn a_person_accepts_one_loss_and_a_restore_brings_data() {
    let shop = Shop::running("app.db");
    for _ in 0..2 {
        shop.write("app.db");
        shop.run("git -C shop reset -q --hard");
        let advice = shop.kept.loss(&shop.path).unwrap();
        let acceptance = advice.split_once("the empty file ").unwrap().1;
        // The second one comes when nothing is lost.
        for _ in 0..2 {
            fs::write(acceptance, "").unwrap();
            shop.start();
        }
    }

    shop.run(&format!("{CLONE}; {ROWS} >shop/app.db"));
    shop.kept.accept(&shop.path).unwrap();
    shop.run(CLONE);
    assert!(shop.waits());
}

#[test]
fn data_stays_data_at_another_path() {
    let mut shop = Shop::running("db");
    shop.write("db/app.db");
    shop.stop();
    shop.run("git clone -q origin clone; cp -r shop copy");
    let (old, top) = (shop.path.clone(), shop.top.path().to_owned());
    let left = |next: &str| Vec::from_iter(shop.kept.left_by("shop", &[top.join(next)]));
    assert_eq!(left("clone/db"), [&*old]);
    assert!(left("copy/db").is_empty() && left("shop").is_empty());

    shop.path = top.join("copy/db");
    shop.start();
    shop.run("rm -rf copy; cp -r clone copy");
    assert!(shop.waits());

    shop.run("mv shop moved");
    shop.path = top.join("moved/db");
    assert_eq!(shop.kept.names_of(&shop.path), [&*old]);
    shop.start();
    assert!(shop.kept.loss(&old).unwrap().contains("was moved to"));
}

fn contents(kept: &KeptPaths) -> Vec<Content> {
    Vec::from_iter(kept.summaries().borrow().iter().map(|it| it.content))
}

#[test]
fn the_swarm_hears_of_data_but_not_of_logs() {
    let mut shop = Shop::running("queue");
    shop.write("queue/app.log");
    assert_eq!(contents(&shop.kept), [Content::Unwritten]);
    shop.run("echo >shop/queue/job");
    shop.look();
    assert_eq!(contents(&shop.kept), [Content::Written]);

    shop.stop();
    shop.run("rm -r shop/queue");
    shop.restart_daemon();
    assert_eq!(contents(&shop.kept), [Content::Missing]);
}

#[tokio::test]
async fn the_files_of_a_task_without_a_record_count_as_its_data() {
    let top = tempfile::tempdir().unwrap();
    let (kept, path) = (KeptPaths::new(top.path()), top.path().join("uploads"));
    fs::create_dir(&path).unwrap();
    fs::write(path.join("photo"), "pixels").unwrap();

    let paths = vec![(Writer::default(), path.clone())];
    kept.clone().expect(paths).await.unwrap();
    kept.note(Writer::default(), &path).unwrap();
    assert_eq!(contents(&kept), [Content::Written]);
}
